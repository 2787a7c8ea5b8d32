who: kubeadm up to Kubernetes 1.33, with the options that etcd 3.5 had, and minikube's addition
data: /var/lib/minikube/etcd
ports: {client: 2379, peer: 2380, metrics: 2381}
processes:
  - arguments:
      - --advertise-client-urls=http://IP:2379
      - --data-dir=/var/lib/minikube/etcd
      - --experimental-initial-corrupt-check=true
      - --experimental-watch-progress-notify-interval=5s
      - --initial-advertise-peer-urls=http://IP:2380
      - --initial-cluster=minikube=http://IP:2380
      - --listen-client-urls=http://127.0.0.1:2379
      - --listen-metrics-urls=http://127.0.0.1:2381
      - --listen-peer-urls=http://IP:2380
      - --name=minikube
      - --proxy-refresh-interval=70000
      - --snapshot-count=10000
asks: ['GET metrics /health?exclude=NOSPACE&serializable=true', 'GET metrics /health?serializable=false']
