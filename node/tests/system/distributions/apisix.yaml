who: APISIX' compose files
data: /etcd_data
ports: {client: 2379, peer: 2380}
processes:
  - environment:
      ETCD_DATA_DIR: /etcd_data
      ETCD_ENABLE_V2: 'true'
      ALLOW_NONE_AUTHENTICATION: 'yes'
      ETCD_ADVERTISE_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://127.0.0.1:2380
asks: [GET client /version, put]
