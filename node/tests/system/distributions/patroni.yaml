who: Patroni's compose file, three members that advertise no URL for clients
data: /tmp/patroni
ports: {client: 2379, peer: 2380, client2: 2479, peer2: 2480, client3: 2579, peer3: 2580}
shared:
  ETCD_INITIAL_CLUSTER: etcd1=http://IP:2380,etcd2=http://IP:2480,etcd3=http://IP:2580
  ETCD_INITIAL_CLUSTER_STATE: new
  ETCD_INITIAL_CLUSTER_TOKEN: tutorial
  ETCD_UNSUPPORTED_ARCH: arm64
processes:
  - arguments: [--name, etcd1, --initial-advertise-peer-urls, 'http://IP:2380', --data-dir=/tmp/patroni/1]
    environment: {ETCD_LISTEN_PEER_URLS: 'http://0.0.0.0:2380', ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:2379'}
  - arguments: [--name, etcd2, --initial-advertise-peer-urls, 'http://IP:2480', --data-dir=/tmp/patroni/2]
    environment: {ETCD_LISTEN_PEER_URLS: 'http://0.0.0.0:2480', ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:2479'}
  - arguments: [--name, etcd3, --initial-advertise-peer-urls, 'http://IP:2580', --data-dir=/tmp/patroni/3]
    environment: {ETCD_LISTEN_PEER_URLS: 'http://0.0.0.0:2580', ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:2579'}
asks: [GET client /health, put, members]
