# For tests: turns on the options that can be combined.
auth:
  rbac: {existingSecret: root, existingSecretPasswordKey: password}
  client:
    secureTransport: true
    enableAuthentication: true
    certManager: {enabled: true, extraDnsNames: [etcd.example.com]}
  peer:
    secureTransport: true
    certManager: {enabled: true, issuerRef: {kind: ClusterIssuer, name: internal}}
clusterSecret: {value: join}
console: {enabled: true, expose: true}
image: {pullSecrets: [first, {name: second}]}
commonLabels: {team: storage}
commonAnnotations: {owner: "{{ .Release.Name }}"}
podLabels: {app.kubernetes.io/name: ignored}
podAnnotations: {note: member}
autoCompactionMode: revision
autoCompactionRetention: 1000000
extraEnvVars:
  - {name: ETCD_LOG_LEVEL, value: warn}
extraEnvVarsCM: settings
extraEnvVarsSecret: credentials
disasterRecovery:
  enabled: true
  cronjob: {podAnnotations: {note: job}, nodeSelector: {disk: nfs}}
  pvc: {storageClassName: nfs, subPath: etcd}
serviceAccount: {create: true}
service:
  type: LoadBalancer
  ports: {client: 12379}
  nodePorts: {client: 31379}
  loadBalancerSourceRanges: [192.0.2.0/24]
  externalTrafficPolicy: Local
networkPolicy:
  allowExternal: false
  allowExternalEgress: false
  extraEgress: [{ports: [{port: 443}]}]
  ingressNSMatchLabels: {team: storage}
  extraIngress:
    - {ports: [{port: 2379}], from: [{namespaceSelector: {matchLabels: {team: search}}}]}
metrics:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule:
    enabled: true
    rules: [{record: "revd:members", expr: count(revd_build_info)}]
pdb: {minAvailable: 51%}
podAntiAffinityPreset: hard
nodeAffinityPreset: {type: soft, key: disk, values: [nvme]}
zoneSpreadPreset: hard
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: system-cluster-critical
extraVolumes: [{name: extra, emptyDir: {}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
