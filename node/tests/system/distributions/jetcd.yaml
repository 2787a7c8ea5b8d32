who: the test containers of jetcd, and Vitess' script
data: /data.etcd
ports: {client: 2379, peer: 2380}
processes:
  - arguments:
      - --name
      - jetcd-0
      - --advertise-client-urls
      - http://0.0.0.0:2379
      - --listen-client-urls
      - http://0.0.0.0:2379
      - --listen-peer-urls
      - http://127.0.0.1:2380
      - --data-dir
      - /data.etcd
      - --enable-v2=true
    environment: {ETCD_LOGGER: zap}
asks: [GET client /health, put]
