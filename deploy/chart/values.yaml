# The names are those of Bitnami's etcd chart wherever it has the option; the README lists its
# other values. Unknown keys are ignored, because parent charts keep their own settings here.

# The number of pods, from 1 to 9. 0 stops all members, and keeps their data. Change it and
# clusterSize in an upgrade of their own.
replicaCount: 3
# The number of members; by default replicaCount. To shrink below a quorum of the current size,
# lower this first, and replicaCount in a later upgrade.
clusterSize: null
# The maximum number of voters. Further members are read replicas. A change restarts the pods.
voterCount: null

# Objects are named RELEASE-etcd, or RELEASE if that contains "etcd". An alias replaces "etcd".
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
# Further objects, as maps or as text. They are rendered as templates.
extraDeploy: []

# global.imageRegistry and global.imagePullSecrets also apply.
image:
  registry: localhost
  repository: revd
  # By default the chart's version.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  rbac:
    # Enables authentication before the first client is admitted. Needs one of the next two values.
    create: true
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: etcd-root-password
    # If false, the members neither enable authentication nor reject `revctl auth disable`.
    enforce: true
    # If false, rendering fails without users.
    allowNoneAuthentication: true
  # JSON Web Tokens need enabled, the type jwt and privateKey.existingSecret. Otherwise the members
  # issue revd's own tokens, which need no key and are valid on every member.
  token:
    enabled: true
    type: jwt
    privateKey:
      existingSecret: ""
      filename: jwt-token.pem
    signMethod: RS256
    # revd's own tokens expire when they are unused for this long, or for 5 min with the default.
    ttl: 10m
  client:
    # TLS. The certificate comes from existingSecret, certManager or useAutoTLS.
    secureTransport: false
    # Requires client certificates from the CA in caFilename.
    enableAuthentication: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    # By default ca.crt, which only enableAuthentication needs. Setting it also requires client
    # certificates.
    caFilename: ""
    # A self-signed certificate, which encrypts but does not authenticate.
    useAutoTLS: false
    certManager:
      enabled: false
      # For example {kind: ClusterIssuer, name: internal}. By default, the chart creates a CA.
      issuerRef: {}
      extraDnsNames: []
  # As for clients. With certManager, peers always authenticate each other.
  peer:
    secureTransport: false
    enableAuthentication: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""
    useAutoTLS: false
    certManager:
      enabled: false
      issuerRef: {}
      extraDnsNames: []

# Authenticates a member that joins. The README describes the default.
clusterSecret:
  value: ""
  existingSecret: ""
  existingSecretKey: cluster-secret

# The web console of each member, for `kubectl port-forward`.
console:
  enabled: false
  port: 2390
  allowWrites: false
  # Serves it to other pods too, with the client port's certificate and NetworkPolicy rule. Needs
  # client TLS, and users or client certificates.
  expose: false

# periodic or revision.
autoCompactionMode: ""
autoCompactionRetention: ""
logLevel: info
# Settings that change without a restart, within a minute or two of an upgrade, such as
# {quota-backend-bytes: 8GiB}. They override the values above, and extraEnvVars.
runtimeConfig: {}
# Any flag of revd as a variable, such as {name: ETCD_QUOTA_BACKEND_BYTES, value: 8GiB}. These
# replace the chart's own variables.
extraEnvVars: []
# The name of a ConfigMap or Secret with further variables.
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

# Kubernetes does not let an upgrade change these.
persistence:
  enabled: true
  # By default global.storageClass, or else the default class. "-" means no class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  labels: {}
  selector: {}
extraVolumeClaimTemplates: []

# Continuous backup. Give each release a location of its own.
archive:
  enabled: false
  # s3://BUCKET/PREFIX?endpoint=URL&region=R. With existingClaim, by default file:///archive.
  url: ""
  # A ReadWriteMany claim, which is mounted at /archive.
  existingClaim: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # A Secret with the key file. Without it, the archive is not encrypted.
  keySecret: ""
  keySecretKey: archive-key
  retention: 7d
  # Restores the archive whenever a cluster is founded, in place of disasterRecovery's snapshots.
  restore:
    enabled: true
    # A revision, a time such as "2026-01-31T14:05:00Z", or latest.
    at: latest
    # Needed for a time or revision if the archive has several timelines.
    timeline: ""
    # Another cluster's archive, with the same credentials and keys.
    url: ""

# The members' ServiceAccount, for access to S3 through a role.
serviceAccount:
  create: false
  # With create, by default RELEASE-etcd. Without it, the name of an existing ServiceAccount.
  name: ""
  # For example eks.amazonaws.com/role-arn. Needs create.
  annotations: {}
  labels: {}
  automountServiceAccountToken: false
# revd does not use the Kubernetes API, but a sidecar may.
automountServiceAccountToken: false

# Scheduled snapshots.
disasterRecovery:
  enabled: false
  # Restores the newest snapshot if all volumes are lost. All pods then mount the claim, so it must
  # be ReadWriteMany.
  restore: true
  cronjob:
    schedule: "*/30 * * * *"
    # The number of snapshots to keep.
    snapshotHistoryLimit: 3
    # The number of successful Jobs to keep.
    historyLimit: 1
    activeDeadlineSeconds: 1500
    podLabels: {}
    podAnnotations: {}
    resources:
      requests: {cpu: 50m, memory: 64Mi}
    nodeSelector: {}
    tolerations: []
    serviceAccountName: ""
    # These replace fields of the members' security contexts.
    podSecurityContext: {}
    containerSecurityContext: {}
  pvc:
    # Without it, the chart creates a claim, which `helm uninstall` keeps.
    existingClaim: ""
    storageClassName: ""
    size: 8Gi
    subPath: ""

# Restores a snapshot whenever a cluster is founded. It takes precedence over archive and
# disasterRecovery.
startFromSnapshot:
  enabled: false
  # A ReadOnlyMany or ReadWriteMany claim.
  existingClaim: ""
  # By default the newest file.
  snapshotFilename: ""
  # The timeline of `archive` to abandon, if that has a newer state. Also for disasterRecovery.
  abandonTimeline: ""
  # By default, the revision rises above all that clients can have seen. A number raises it by that
  # much and compacts the history, and with 0 revisions repeat. Also for disasterRecovery.
  bumpRevision: ""

containerPorts:
  client: 2379
  peer: 2380
  # Plain HTTP, with only /metrics and the health checks.
  metrics: 9090

# The client Service. It never has the peer port or the metrics port.
service:
  enabled: true
  type: ClusterIP
  # `service.port`, which parent charts read, takes precedence.
  ports:
    client: 2379
  nodePorts:
    client: ""
  annotations: {}
  extraPorts: []
  # The Service's fields of the same names, where they apply to its type.
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""
  sessionAffinityConfig: {}
  # The names of the ports, also in the headless Service.
  clientPortNameOverride: ""
  peerPortNameOverride: ""
  metricsPortNameOverride: ""
  headless:
    annotations: {}

networkPolicy:
  # Admits only the members to the peer port, and any pod to the metrics port.
  enabled: true
  # If false, only pods of this namespace with the label RELEASE-etcd-client: "true" reach the
  # client port.
  allowExternal: true
  # With allowExternal false, also admits the pods of these namespaces, or only these pods in them.
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  extraIngress: []
  # If false, the members reach only DNS, each other and extraEgress. By default, it is false if
  # extraEgress is set.
  allowExternalEgress: null
  extraEgress: []

metrics:
  # Adds podAnnotations to the members. They serve /metrics in any case.
  enabled: false
  podAnnotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "{{ .Values.containerPorts.metrics }}"
  # For the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  # revd's alert rules, for this release only. Needs serviceMonitor.
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}
    # Further rules.
    rules: []

# Created for three or more members.
pdb:
  create: true
  maxUnavailable: 1
  # Replaces maxUnavailable.
  minAvailable: ""

# One member per node: soft, hard or "". `affinity` replaces all three presets.
podAntiAffinityPreset: soft
# All members on one node.
podAffinityPreset: ""
# Nodes whose label `key` has one of the values. The type is soft, hard or "".
nodeAffinityPreset: {type: "", key: "", values: []}
affinity: {}
# Even spreading over zones: soft, hard or "". `topologySpreadConstraints` replaces it.
zoneSpreadPreset: soft
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
schedulerName: ""
runtimeClassName: ""

# No CPU limit, because throttling stalls a leader.
resources:
  requests: {cpu: 100m, memory: 256Mi}

# The user is set in both contexts, because the image's own user is root and some parent charts
# disable one of them. On OpenShift, the chart leaves out the user and the groups; set
# global.compatibility.openshift.adaptSecurityContext to force or disabled to decide that yourself.
podSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
  seccompProfile:
    type: RuntimeDefault

# The startup and liveness probes use /livez, which needs no quorum. Readiness uses /readyz.
startupProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
livenessProbe: {enabled: true, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
readinessProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 3}

updateStrategy:
  type: RollingUpdate
# A rollout waits this long after each member is ready.
minReadySeconds: 10
terminationGracePeriodSeconds: 30
podLabels: {}
podAnnotations: {}
hostAliases: []
shareProcessNamespace: false
initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []
