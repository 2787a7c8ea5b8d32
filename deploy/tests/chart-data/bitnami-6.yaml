# The keys of Bitnami's etcd chart 6.3 that chart 12 lacks, and the defaults that differ.
global: {storageClass: ""}
image: {tag: 3.5.0-debian-10-r38}
auth: {rbac: {enabled: true}}
initialClusterState: ""
removeMemberOnContainerTermination: true
resources: &resources {limits: {}, requests: {}}
service: {port: 2379, peerPort: 2380, nodePorts: {clientPort: "", peerPort: ""}}
volumePermissions:
  image: {repository: bitnami/bitnami-shell, tag: 10-debian-10-r147, pullPolicy: Always}
  resources: *resources
metrics: {podAnnotations: {prometheus.io/port: "2379"}}
disasterRecovery: {cronjob: {resources: *resources}}
serviceAccount: {create: false, automountServiceAccountToken: true}
pdb: {create: false, minAvailable: 1}
