# Values of Bitnami's chart. Each word that starts with `mark-` must appear in the objects.
namespaceOverride: mark-namespace
extraDeploy:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: mark-object}}
  - "{apiVersion: v1, kind: ConfigMap, metadata: {name: {{ .Release.Name }}-mark-text}}"
auth:
  rbac: {rootPassword: secret, allowNoneAuthentication: false}
  token: {privateKey: {existingSecret: mark-token, filename: mark-key}, signMethod: ES256, ttl: 1m}
hostAliases: [{ip: 192.0.2.1, hostnames: [mark-alias]}]
extraVolumeClaimTemplates: [{metadata: {name: mark-claim}}]
nodeAffinityPreset: {type: hard, key: mark-label, values: [mark-node]}
podAffinityPreset: soft
schedulerName: mark-scheduler
runtimeClassName: mark-runtime
automountServiceAccountToken: true
shareProcessNamespace: true
service:
  type: LoadBalancer
  clusterIP: mark-cluster-ip
  externalIPs: [mark-external-ip]
  externalTrafficPolicy: Local
  loadBalancerIP: mark-balancer-ip
  loadBalancerClass: mark-class
  loadBalancerSourceRanges: [mark-range]
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: mark-timeout}}
  nodePorts: {clientPort: 31379}
  clientPortNameOverride: mark-client
  peerPortNameOverride: mark-peer
  metricsPortNameOverride: mark-metrics
  extraPorts: [{name: mark-port, port: 80}]
  headless: {annotations: {note: mark-headless}}
networkPolicy:
  allowExternal: false
  ingressNSMatchLabels: {team: mark-team}
  ingressNSPodMatchLabels: {client: true}
  extraEgress: [{to: [{ipBlock: {cidr: mark-egress}}]}]
metrics:
  enabled: true
  podAnnotations: {note: mark-scrape}
  serviceMonitor: {enabled: true}
  prometheusRule: {enabled: true, namespace: mark-rules}
disasterRecovery:
  enabled: true
  pvc: {existingClaim: "{{ .Release.Name }}-mark-snapshots"}
  cronjob:
    serviceAccountName: mark-account
    podSecurityContext: {fsGroup: 7}
    containerSecurityContext: {seLinuxOptions: {level: mark-level}}
serviceAccount: {create: true, labels: {note: mark-account-label}}
