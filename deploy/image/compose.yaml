# A cluster of three members for development, without TLS or authentication. This machine reaches
# them on 127.0.0.1:2379, :22379 and :32379.
#
#   docker load --input revd-0.1.6-linux-amd64.oci.tar
#   docker compose --file compose.yaml up --detach --wait
name: revd

x-member: &member
  image: ${REVD_IMAGE:-localhost/revd:0.1.6}
  pull_policy: never
  user: "65534:65534"
  read_only: true
  # CPU profiles and some commands of revctl write temporary files.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # A graceful shutdown can take longer than the default of 10 s.
  stop_grace_period: 30s
  # With authentication enabled, this needs ETCDCTL_USER in the environment.
  healthcheck:
    test: [CMD, revctl, endpoint, health]
    interval: 5s

x-environment: &environment
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380
  ETCD_AUTO_COMPACTION_RETENTION: 1h

services:
  n1:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: n1
      ETCD_ADVERTISE_CLIENT_URLS: http://n1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/etcd"]
  n2:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: n2
      ETCD_ADVERTISE_CLIENT_URLS: http://n2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["n2:/var/lib/etcd"]
  n3:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: n3
      ETCD_ADVERTISE_CLIENT_URLS: http://n3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["n3:/var/lib/etcd"]

volumes:
  n1:
  n2:
  n3:
