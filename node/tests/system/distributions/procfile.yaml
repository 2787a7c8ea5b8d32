who: etcd's own Procfile, and the static cluster of its manual
data: /tmp/infra
ports: {client: 2379, peer: 12380, client2: 22379, peer2: 22380, client3: 32379, peer3: 32380}
shared:
  ETCD_INITIAL_CLUSTER_TOKEN: etcd-cluster-1
processes:
  - arguments: [--name, infra1, --listen-client-urls, 'http://127.0.0.1:2379', --advertise-client-urls, 'http://127.0.0.1:2379', --listen-peer-urls, 'http://127.0.0.1:12380', --initial-advertise-peer-urls, 'http://127.0.0.1:12380', --initial-cluster, 'infra1=http://127.0.0.1:12380,infra2=http://127.0.0.1:22380,infra3=http://127.0.0.1:32380', --initial-cluster-state, new, --enable-pprof, --logger=zap, --log-outputs=stderr, --data-dir=/tmp/infra/1]
  - arguments: [--name, infra2, --listen-client-urls, 'http://127.0.0.1:22379', --advertise-client-urls, 'http://127.0.0.1:22379', --listen-peer-urls, 'http://127.0.0.1:22380', --initial-advertise-peer-urls, 'http://127.0.0.1:22380', --initial-cluster, 'infra1=http://127.0.0.1:12380,infra2=http://127.0.0.1:22380,infra3=http://127.0.0.1:32380', --initial-cluster-state, new, --enable-pprof, --logger=zap, --log-outputs=stderr, --data-dir=/tmp/infra/2]
  - arguments: [--name, infra3, --listen-client-urls, 'http://127.0.0.1:32379', --advertise-client-urls, 'http://127.0.0.1:32379', --listen-peer-urls, 'http://127.0.0.1:32380', --initial-advertise-peer-urls, 'http://127.0.0.1:32380', --initial-cluster, 'infra1=http://127.0.0.1:12380,infra2=http://127.0.0.1:22380,infra3=http://127.0.0.1:32380', --initial-cluster-state, new, --enable-pprof, --logger=zap, --log-outputs=stderr, --data-dir=/tmp/infra/3]
asks: [members, put, kill, put]
