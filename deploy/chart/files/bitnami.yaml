# The values of Bitnami's etcd chart, versions 6 to 12, that this chart does not honour, each with
# its default there. Only a value that differs from that default is rejected or reported.

# Rendering fails, because these may restrict access or protect data.
rejected:
  - defaults: {configuration: "", existingConfigmap: "", command: [], args: []}
    advice: set flags as variables in extraEnvVars
  - defaults: {diagnosticMode: {enabled: false}}
    advice: the image has no shell. Stop the members with replicaCount=0, or use `kubectl debug`
  - defaults: {disasterRecovery: {cronjob: {command: []}}}
    advice: the image has no shell. Use the chart's Job or `archive`, or add a Job in extraDeploy
  - defaults: {disasterRecovery: {cronjob: {snapshotsDir: /snapshots}}}
    advice: set disasterRecovery.pvc.subPath to the directory within the claim

# The notes list these.
ignored:
  global:
    security: {allowInsecureImages: false}
  kubeVersion: ""
  usePasswordFiles: true
  diagnosticMode: {command: [sleep], args: [infinity]}
  image: {debug: false}
  initialClusterState: ""
  initialClusterToken: etcd-cluster-k8s
  maxProcs: ""
  removeMemberOnContainerTermination: true
  podManagementPolicy: Parallel
  lifecycleHooks: {}
  resourcesPreset: micro
  customLivenessProbe: {}
  customReadinessProbe: {}
  customStartupProbe: {}
  persistentVolumeClaimRetentionPolicy: {enabled: false, whenScaled: Retain, whenDeleted: Retain}
  service:
    peerPort: 2380
    ports: {peer: 2380, metrics: 9090}
    nodePorts: {peer: "", peerPort: "", metrics: ""}
  volumePermissions:
    enabled: false
    image:
      registry: docker.io
      repository: bitnami/os-shell
      tag: 12-debian-12-r50
      digest: ""
      pullPolicy: IfNotPresent
      pullSecrets: []
    resourcesPreset: nano
    resources: &resources {limits: {}, requests: {}, claims: []}
  metrics:
    useSeparateEndpoint: false
    # Rendering fails if this is enabled, unless serviceMonitor replaces it.
    podMonitor:
      enabled: false
      namespace: monitoring
      interval: 30s
      scrapeTimeout: 30s
      additionalLabels: {}
      scheme: http
      tlsConfig: {}
      relabelings: []
  disasterRecovery:
    cronjob: {resourcesPreset: nano}
  preUpgradeJob:
    enabled: true
    annotations: {}
    podLabels: {}
    podAnnotations: {}
    podAffinityPreset: ""
    podAntiAffinityPreset: soft
    nodeAffinityPreset: {type: "", key: "", values: []}
    affinity: {}
    nodeSelector: {}
    tolerations: []
    podSecurityContext: &pod
      enabled: true
      fsGroupChangePolicy: Always
      sysctls: []
      supplementalGroups: []
      fsGroup: 1001
    containerSecurityContext: &container
      enabled: true
      seLinuxOptions: {}
      runAsUser: 1001
      runAsGroup: 1001
      runAsNonRoot: true
      readOnlyRootFilesystem: true
      privileged: false
      allowPrivilegeEscalation: false
      capabilities: {add: [], drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
    resourcesPreset: micro
    resources: *resources
    startDelay: ""
  defrag:
    enabled: false
    cronjob:
      startingDeadlineSeconds: ""
      schedule: 0 0 * * *
      concurrencyPolicy: Forbid
      suspend: false
      successfulJobsHistoryLimit: 1
      failedJobsHistoryLimit: 1
      labels: {}
      annotations: {}
      activeDeadlineSeconds: ""
      restartPolicy: OnFailure
      podLabels: {}
      podAnnotations: {}
      podSecurityContext: *pod
      containerSecurityContext: *container
      nodeSelector: {}
      tolerations: []
      serviceAccountName: ""
      command: []
      args: []
      resourcesPreset: nano
      resources: *resources
      extraEnvVars: []
      extraEnvVarsCM: ""
      extraEnvVarsSecret: ""

# The notes list these unless auth.token.privateKey.existingSecret is used.
onlyWithJwt:
  auth:
    token: {signMethod: RS256, privateKey: {filename: jwt-token.pem}}

# The notes list this for fewer than three members, which get no PodDisruptionBudget.
onlyWithPdb:
  pdb: {minAvailable: 51%}
