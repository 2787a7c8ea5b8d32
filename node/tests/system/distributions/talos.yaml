who: Talos, which gives one option twice, and the cluster only as long as there are no data
data: /var/lib/etcd
ports: {client: 2379, http: 2383, peer: 2380}
once: [initial-cluster, initial-cluster-state]
processes:
  - arguments:
      - --advertise-client-urls=https://IP:2379
      - --auto-tls=false
      - --cert-file=/system/secrets/etcd/server.crt
      - --client-cert-auth=true
      - --data-dir=/var/lib/etcd
      - --feature-gates=InitialCorruptCheck=true
      - --feature-gates=CompactHashCheck=true
      - --initial-advertise-peer-urls=https://IP:2380
      - --initial-cluster=talos-1=https://IP:2380
      - --initial-cluster-state=new
      - --key-file=/system/secrets/etcd/server.key
      - --listen-client-http-urls=https://IP:2383
      - --listen-client-urls=https://IP:2379
      - --listen-peer-urls=https://IP:2380
      - --name=talos-1
      - --peer-auto-tls=false
      - --peer-cert-file=/system/secrets/etcd/peer.crt
      - --peer-client-cert-auth=true
      - --peer-key-file=/system/secrets/etcd/peer.key
      - --peer-trusted-ca-file=/system/secrets/etcd/ca.crt
      - --tls-min-version=TLS1.3
      - --trusted-ca-file=/system/secrets/etcd/ca.crt
      - --watch-progress-notify-interval=5s
asks: [put, alarms, GET http /health, stop, alarms]
