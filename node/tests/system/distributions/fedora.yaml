who: the units of Fedora, CentOS and openEuler, which give options by variable and by flag at once
data: /var/lib/etcd/default.etcd
ports: {client: 2379, peer: 2380}
processes:
  - arguments:
      - --name=default
      - --data-dir=/var/lib/etcd/default.etcd
      - --listen-client-urls=http://localhost:2379
    environment:
      ETCD_NAME: default
      ETCD_DATA_DIR: /var/lib/etcd/default.etcd
      ETCD_LISTEN_CLIENT_URLS: http://localhost:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://localhost:2379
      ETCD_LISTEN_PEER_URLS: http://localhost:2380
      ETCD_ENABLE_V2: 'false'
      ETCD_DEBUG: 'false'
      ETCD_PROXY: 'off'
      ETCD_DISCOVERY: ''
      ETCD_STRICT_RECONFIG_CHECK: 'true'
asks: [put, stop, GET client /health]
