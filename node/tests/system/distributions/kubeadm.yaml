who: kubeadm since Kubernetes 1.34, minikube, kind, Cluster API
data: /var/lib/etcd
ports: {client: 2379, peer: 2380, metrics: 2381}
first: etcd
processes:
  - arguments:
      - --advertise-client-urls=https://IP:2379
      - --cert-file=/etc/kubernetes/pki/etcd/server.crt
      - --client-cert-auth=true
      - --data-dir=/var/lib/etcd
      - --feature-gates=InitialCorruptCheck=true
      - --initial-advertise-peer-urls=https://IP:2380
      - --initial-cluster=node-1=https://IP:2380
      - --key-file=/etc/kubernetes/pki/etcd/server.key
      - --listen-client-urls=https://127.0.0.1:2379,https://IP:2379
      - --listen-metrics-urls=http://127.0.0.1:2381
      - --listen-peer-urls=https://IP:2380
      - --name=node-1
      - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
      - --peer-client-cert-auth=true
      - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
      - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
      - --snapshot-count=10000
      - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
      - --watch-progress-notify-interval=5s
asks: [GET metrics /livez, GET metrics /readyz, stop, GET metrics /readyz, members, status]
