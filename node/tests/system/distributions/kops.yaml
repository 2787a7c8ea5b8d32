who: kops with etcd-manager, everything by environment
data: /mnt/master-vol/data/token-1
ports: {client: 4001, peer: 2380, metrics: 2382}
processes:
  - environment:
      ETCD_DATA_DIR: /mnt/master-vol/data/token-1
      ETCD_LOGGER: zap
      ETCD_LOG_OUTPUTS: stdout
      ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: https://0.0.0.0:4001
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://IP:2380
      ETCD_ADVERTISE_CLIENT_URLS: https://IP:4001
      ETCD_INITIAL_CLUSTER: etcd-a=https://IP:2380
      ETCD_INITIAL_CLUSTER_STATE: new
      ETCD_INITIAL_CLUSTER_TOKEN: token-1
      ETCD_NAME: etcd-a
      ETCD_STRICT_RECONFIG_CHECK: 'true'
      ETCD_PEER_CLIENT_CERT_AUTH: 'true'
      ETCD_PEER_TRUSTED_CA_FILE: /etc/kubernetes/pki/etcd/ca.crt
      ETCD_PEER_CERT_FILE: /etc/kubernetes/pki/etcd/me.crt
      ETCD_PEER_KEY_FILE: /etc/kubernetes/pki/etcd/me.key
      ETCD_CLIENT_CERT_AUTH: 'true'
      ETCD_TRUSTED_CA_FILE: /etc/kubernetes/pki/etcd/ca.crt
      ETCD_CERT_FILE: /etc/kubernetes/pki/etcd/server.crt
      ETCD_KEY_FILE: /etc/kubernetes/pki/etcd/server.key
      ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK: 'true'
      ETCD_LISTEN_METRICS_URLS: http://127.0.0.1:2382
      ETCD_MANAGER_DAILY_BACKUPS_RETENTION: 90d
      ETCD_MANAGER_HOURLY_BACKUPS_RETENTION: 1d
asks: [GET client /version, status, members, put, kill, status]
