who: Bitnami's image and chart, with many empty variables and many of its own
data: /bitnami/etcd/data
ports: {client: 2379, peer: 2380}
processes:
  - environment:
      ETCD_NAME: etcd-0
      ETCD_LOG_LEVEL: info
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://IP:2379,http://localhost:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://IP:2380
      ETCD_INITIAL_CLUSTER: etcd-0=http://IP:2380
      ETCD_INITIAL_CLUSTER_STATE: new
      ETCD_INITIAL_CLUSTER_TOKEN: etcd-cluster-k8s
      ETCD_DATA_DIR: /bitnami/etcd/data
      ETCD_AUTO_TLS: 'false'
      ETCD_CERT_FILE: ''
      ETCD_KEY_FILE: ''
      ETCD_TRUSTED_CA_FILE: ''
      ETCD_CLIENT_CERT_AUTH: 'false'
      ETCD_PEER_AUTO_TLS: 'false'
      ETCD_LISTEN_METRICS_URLS: ''
      ETCD_AUTO_COMPACTION_MODE: ''
      ETCD_AUTO_COMPACTION_RETENTION: ''
      ETCD_AUTH_TOKEN: jwt,priv-key=/opt/bitnami/etcd/certs/token/jwt-token.pem,sign-method=RS256,ttl=10m
      ETCD_BASE_DIR: /opt/bitnami/etcd
      ETCD_CONF_FILE: /opt/bitnami/etcd/conf/etcd.yaml
      ETCD_ON_K8S: 'yes'
      ETCD_DISASTER_RECOVERY: 'no'
      ETCD_SNAPSHOT_HISTORY_LIMIT: '1'
      ETCD_DAEMON_USER: etcd
    files:
      new_member_envs: ''
asks: [GET client /livez, members, stop, GET client /livez]
