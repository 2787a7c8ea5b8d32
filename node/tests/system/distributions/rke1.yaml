who: Rancher's RKE 1, with switches without a value and a variable for machines of another kind
data: /var/lib/rancher/etcd/
ports: {client: 2379, peer: 2380}
processes:
  - arguments:
      - --name=etcd-node-1
      - --data-dir=/var/lib/rancher/etcd/
      - --listen-client-urls=https://0.0.0.0:2379
      - --advertise-client-urls=https://IP:2379
      - --listen-peer-urls=https://0.0.0.0:2380
      - --initial-advertise-peer-urls=https://IP:2380
      - --initial-cluster=etcd-node-1=https://IP:2380
      - --initial-cluster-state=new
      - --initial-cluster-token=etcd-cluster-1
      - --cert-file=/etc/kubernetes/ssl/kube-etcd.pem
      - --key-file=/etc/kubernetes/ssl/kube-etcd-key.pem
      - --trusted-ca-file=/etc/kubernetes/ssl/kube-ca.pem
      - --peer-cert-file=/etc/kubernetes/ssl/kube-etcd.pem
      - --peer-key-file=/etc/kubernetes/ssl/kube-etcd-key.pem
      - --peer-trusted-ca-file=/etc/kubernetes/ssl/kube-ca.pem
      - --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
      - --client-cert-auth
      - --peer-client-cert-auth
    environment: {ETCD_UNSUPPORTED_ARCH: x86_64, ETCDCTL_API: '3'}
asks: [GET client /health, put]
