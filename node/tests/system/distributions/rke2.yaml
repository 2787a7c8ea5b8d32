who: RKE2 and k3s, with a file that lies in the data directory itself
data: /var/lib/rancher/rke2/server/db/etcd
ports: {client: 2379, http: 2382, peer: 2380, metrics: 2381}
processes:
  - arguments: [--config-file=/var/lib/rancher/rke2/server/db/etcd/config]
    files:
      name: node-1-0a1b2c3d
      config: |
        advertise-client-urls: https://IP:2379
        client-transport-security:
          cert-file: /var/lib/rancher/rke2/server/tls/etcd/server-client.crt
          client-cert-auth: true
          key-file: /var/lib/rancher/rke2/server/tls/etcd/server-client.key
          trusted-ca-file: /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt
        data-dir: /var/lib/rancher/rke2/server/db/etcd
        election-timeout: 5000
        experimental-initial-corrupt-check: true
        experimental-watch-progress-notify-interval: 5000000000
        heartbeat-interval: 500
        initial-advertise-peer-urls: https://IP:2380
        initial-cluster: node-1-0a1b2c3d=https://IP:2380
        initial-cluster-state: new
        listen-client-http-urls: https://127.0.0.1:2382
        listen-client-urls: https://127.0.0.1:2379,https://IP:2379
        listen-metrics-urls: http://127.0.0.1:2381
        listen-peer-urls: https://IP:2380
        log-outputs:
        - stderr
        logger: zap
        name: node-1-0a1b2c3d
        peer-transport-security:
          cert-file: /var/lib/rancher/rke2/server/tls/etcd/peer-server-client.crt
          client-cert-auth: true
          key-file: /var/lib/rancher/rke2/server/tls/etcd/peer-server-client.key
          trusted-ca-file: /var/lib/rancher/rke2/server/tls/etcd/peer-ca.crt
        snapshot-count: 10000
        socket-options: {}
asks: ['GET metrics /health?serializable=true', status, defragment, alarms, members, stop, defragment]
