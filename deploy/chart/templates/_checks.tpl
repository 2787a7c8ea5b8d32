{{/* Rejects values that the schema cannot. */}}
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
{{- $console := include "revd.console" . | fromYaml -}}
{{- $numbers := list $ports.client $ports.peer $ports.metrics ($console.port | default 0) -}}
{{- if ne 4 ($numbers | toStrings | uniq | len) -}}
{{- fail "the three containerPorts and console.port must differ" -}}
{{- end -}}

{{- $image := include "revd.image" . -}}
{{- $publishers := "bitnami[a-z]*|milvusdb|openebs|coreos|etcd-development" -}}
{{- $tags := `:3\.[0-9]+\.[0-9]+-(r[0-9]+$|debian-)` -}}
{{- if regexMatch (printf "(^|/)(%s)/etcd[:@]|%s" $publishers $tags) $image -}}
{{- fail (print $image " is an image of etcd, and this chart needs revd's: set image.registry, "
  "image.repository and image.tag, all three, because a parent chart may set any of them") -}}
{{- end -}}

{{- range (.Files.Get "files/bitnami.yaml" | fromYaml).rejected -}}
{{- $advice := .advice -}}
{{- range include "revd.changedValues" (list $.Values .defaults "") | splitList " " | compact -}}
{{- fail (printf "the value `%s` is not supported: %s" . $advice) -}}
{{- end -}}
{{- end -}}

{{- if not (include "revd.rootPassword" .) -}}
{{- $advice := "set auth.rbac.create=true, and auth.rbac.existingSecret or .rootPassword" -}}
{{- if not (include "revd.isOn" .Values.auth.rbac.allowNoneAuthentication) -}}
{{- fail (print "auth.rbac.allowNoneAuthentication=false needs users: " $advice) -}}
{{- end -}}
{{- range .Values.extraEnvVars -}}
{{- if eq .name "ETCD_ROOT_PASSWORD" -}}
{{- fail (print "the variable ETCD_ROOT_PASSWORD does not enable authentication: " $advice) -}}
{{- end -}}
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
{{- $policy := $.Values.networkPolicy -}}
{{- $isClosed := and (include "revd.limitsEgress" $) (not $policy.extraEgress) -}}
{{- if and .enabled $isClosed (contains "s3://" (print .url .restore.url)) -}}
{{- fail "the NetworkPolicy would block the archive: allow S3 in networkPolicy.extraEgress" -}}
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

{{- $size := include "revd.size" . | int -}}
{{- $pods := int .Values.replicaCount -}}
{{- if and $pods (gt $size $pods) -}}
{{- fail (printf "clusterSize %d is above replicaCount %d: each member needs a pod" $size $pods) -}}
{{- end -}}
{{- end -}}

{{/* Versions of Bitnami's chart without allowExternalEgress permit only extraEgress. */}}
{{- define "revd.limitsEgress" -}}
{{- with .Values.networkPolicy -}}
{{- $isOpen := not .extraEgress -}}
{{- if kindIs "bool" .allowExternalEgress }}{{ $isOpen = .allowExternalEgress }}{{ end -}}
{{- if and .enabled (not $isOpen) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/*
The paths of the values that are set and differ from a tree of defaults, each after a space.
Arguments: the values, the defaults, and the prefix of the paths.
*/}}
{{- define "revd.changedValues" -}}
{{- $values := index . 0 -}}
{{- $prefix := index . 2 -}}
{{- range $key, $default := index . 1 -}}
{{- $value := get $values $key -}}
{{- if and $default (kindIs "map" $default) (kindIs "map" $value) -}}
{{- include "revd.changedValues" (list $value $default (print $prefix $key ".")) -}}
{{- else if and (or $value (and $default (include "revd.text" $value)))
  (ne (include "revd.text" $value) (include "revd.text" $default)) -}}
{{- print " " $prefix $key -}}
{{- end -}}
{{- end -}}
{{- end -}}
