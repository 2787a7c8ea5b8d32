# The configuration of revd.service. The keys are the flags of `man revd` without the dashes.
# Check it with: revd --config-file /etc/revd/revd.yaml --check-config
#
# As it is, this file describes a cluster of one member that only this machine can reach. The first
# start bootstraps the cluster, so edit the file before then if you want several members.

# Unique in the cluster.
name: default

# The service can write only below /var/lib/revd; `systemctl cat revd` shows how to change that.
data-dir: /var/lib/revd

# Where the member listens, and the URLs that it gives to clients and to other members. Anyone who
# reaches these ports has full access until you set up TLS and authentication.
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380

# For several members, use this machine's address above, and list the peer URLs of all members.
# These settings matter only at the first start. To join a running cluster, run `revctl member add`
# and set the state to `existing`.
#initial-cluster: n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380
#initial-cluster-token: my-cluster
#initial-cluster-state: new

# How much history to keep. Without compaction, the database grows until it reaches the quota.
#auto-compaction-mode: periodic
#auto-compaction-retention: 1h
#quota-backend-bytes: 2147483648

# Continuous backup. Run `systemctl edit revd`, and add ReadWritePaths=DIRECTORY for a directory, or
# EnvironmentFile=FILE with the AWS_* variables for s3://BUCKET/PREFIX.
#archive-url: file:///mnt/backup/revd
#archive-key-file: /etc/revd/archive.key
#archive-retention: 7d

# A port with only metrics and health checks.
#listen-metrics-urls: http://127.0.0.1:2381

# Mutual TLS; also change the URLs to https. The user revd must be able to read the files.
#client-transport-security:
#  cert-file: /etc/revd/server.crt
#  key-file: /etc/revd/server.key
#  trusted-ca-file: /etc/revd/client-ca.crt
#  client-cert-auth: true
#peer-transport-security:
#  cert-file: /etc/revd/peer.crt
#  key-file: /etc/revd/peer.key
#  trusted-ca-file: /etc/revd/peer-ca.crt
#  client-cert-auth: true
