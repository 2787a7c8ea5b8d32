{{/* The size in the installed ConfigMap. Empty at installation, and in `helm template`. */}}
{{- define "revd.installedSize" -}}
{{- $name := printf "%s-size" (include "revd.fullname" .) -}}
{{- lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "size" "" -}}
{{- end -}}

{{/* The number of members. A stopped cluster keeps its size; empty if that is unknown. */}}
{{- define "revd.size" -}}
{{- .Values.clusterSize | default .Values.replicaCount | int
  | default (include "revd.installedSize" .) -}}
{{- end -}}

{{/* Rejects values that the schema cannot, and upgrades that would lose the quorum. */}}
{{- define "revd.check" -}}
{{- $name := include "revd.fullname" . -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s has more than 52 characters, %s" $name
  "so Kubernetes could not label its pods: set fullnameOverride") -}}
{{- end -}}

{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %s is not a valid name of a Service: set fullnameOverride" $name) -}}
{{- end -}}
{{- $ports := .Values.containerPorts -}}
{{- if ne 3 (list $ports.client $ports.peer $ports.metrics | toStrings | uniq | len) -}}
{{- fail "the three containerPorts must differ" -}}
{{- end -}}

{{- $image := include "revd.image" . -}}
{{- $publishers := "bitnami[a-z]*|milvusdb|openebs|coreos|etcd-development" -}}
{{- $tags := `:3\.[0-9]+\.[0-9]+-(r[0-9]+$|debian-)` -}}
{{- if regexMatch (printf "(^|/)(%s)/etcd[:@]|%s" $publishers $tags) $image -}}
{{- fail (print $image " is an image of etcd, and this chart needs revd's: set image.registry, "
  "image.repository and image.tag, all three, because a parent chart may set any of them") -}}
{{- end -}}

{{- range list "configuration" "existingConfigmap" "command" "args" -}}
{{- if get $.Values . -}}
{{- fail (print "the value `" . "` is not supported: set flags as variables in extraEnvVars") -}}
{{- end -}}
{{- end -}}

{{- $metrics := .Values.metrics -}}
{{- if not $metrics.serviceMonitor.enabled -}}
{{- if ($metrics.podMonitor).enabled -}}
{{- fail "metrics.podMonitor is not supported: set metrics.serviceMonitor.enabled=true" -}}
{{- else if $metrics.prometheusRule.enabled -}}
{{- fail "the alert rules need the ServiceMonitor: set metrics.serviceMonitor.enabled=true" -}}
{{- end -}}
{{- end -}}

{{- if and .Values.startFromSnapshot.enabled (not .Values.startFromSnapshot.existingClaim) -}}
{{- fail "startFromSnapshot needs a claim: set startFromSnapshot.existingClaim" -}}
{{- end -}}
{{- with .Values.archive -}}
{{- if and .enabled (not .url) (not .existingClaim) -}}
{{- fail "the archive needs a location: set archive.url or archive.existingClaim" -}}
{{- end -}}
{{- $isChosen := or .restore.url .restore.timeline (ne (toString .restore.at) "latest") -}}
{{- $isUsed := and .enabled .restore.enabled (not $.Values.startFromSnapshot.enabled) -}}
{{- if and $isChosen (not $isUsed) -}}
{{- fail (print "archive.restore would be ignored: set archive.enabled and "
  "archive.restore.enabled, and disable startFromSnapshot") -}}
{{- end -}}
{{- end -}}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) -}}
{{- fail "serviceAccount.annotations would be ignored: set serviceAccount.create=true" -}}
{{- end -}}
{{- with .Values.disasterRecovery -}}
{{- if and .enabled .restore (not .pvc.existingClaim) (not .pvc.storageClassName) -}}
{{- fail (print "all members mount the claim for snapshots: set disasterRecovery.pvc.existingClaim "
  "or .storageClassName to ReadWriteMany storage, or set disasterRecovery.restore=false") -}}
{{- end -}}
{{- end -}}

{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $chart := dig "metadata" "labels" "helm.sh/chart" "" $installed -}}
{{- if and $installed (not (hasPrefix "revd-" $chart)) -}}
{{- fail (print "the StatefulSet " $name " belongs to another chart, and etcd and revd cannot form "
  "one cluster. Follow \"Replace Bitnami's chart\" in revd's docs/guides/kubernetes.md: first "
  "remove any pre-stop hook, then delete the StatefulSet but not its claims, and upgrade again") -}}
{{- end -}}

{{- $pods := int .Values.replicaCount -}}
{{- $size := include "revd.size" . | int -}}
{{- $installedSize := include "revd.installedSize" . | int -}}
{{- $ready := dig "status" "readyReplicas" 0 $installed | int -}}
{{- if eq $pods 0 -}}
{{- if and $installedSize (ne $size $installedSize) -}}
{{- fail (printf "a stopped cluster cannot be resized: keep clusterSize=%d" $installedSize) -}}
{{- end -}}
{{- else if gt $size $pods -}}
{{- fail (printf "clusterSize %d is above replicaCount %d: each member needs a pod" $size $pods) -}}
{{- else if le $pods (div $installedSize 2) -}}
{{- fail (printf (print "replicaCount %d is less than a quorum of the %d members. First upgrade "
  "with replicaCount=%[2]d and clusterSize=%[3]d. When `revctl member list` shows %[3]d, upgrade "
  "with replicaCount=%[1]d") $pods $installedSize $size) -}}
{{- else if le $pods (div $ready 2) -}}
{{- fail (printf (print "replicaCount %d is less than a quorum of the %d members that are still "
  "ready. Upgrade again when `revctl member list` shows %d") $pods $ready $size) -}}
{{- end -}}
{{- end -}}
