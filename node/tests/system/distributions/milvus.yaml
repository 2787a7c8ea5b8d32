who: Milvus' compose file, with one dash and two
data: /etcd
ports: {client: 2379, peer: 2380}
processes:
  - arguments:
      - -advertise-client-urls=http://127.0.0.1:2379
      - -listen-client-urls
      - http://0.0.0.0:2379
      - --data-dir
      - /etcd
    environment:
      ETCD_AUTO_COMPACTION_MODE: revision
      ETCD_AUTO_COMPACTION_RETENTION: '1000'
      ETCD_QUOTA_BACKEND_BYTES: '4294967296'
      ETCD_SNAPSHOT_COUNT: '50000'
      ETCD_LISTEN_PEER_URLS: http://127.0.0.1:2380
asks: [put, status]
