{{/* The size in the installed ConfigMap, or empty. */}}
{{- define "revd.installedSize" -}}
{{- $name := printf "%s-size" (include "revd.fullname" .) -}}
{{- include "revd.installed" (list . "v1" "ConfigMap" $name) | fromJson | dig "data" "size" "" -}}
{{- end -}}

{{/* The number of members. A stopped cluster keeps its size; empty if that is unknown. */}}
{{- define "revd.size" -}}
{{- .Values.clusterSize | default .Values.replicaCount | int
  | default (include "revd.installedSize" .) -}}
{{- end -}}

{{- define "revd.podHash" -}}
{{- fromYaml . | toJson | sha256sum | trunc 16 -}}
{{- end -}}

{{/*
What decides whether two members can work together, as YAML: scheme, address, secret, selfSigned,
enforcesUsers and ephemeral. It reads a pod or a pod template, so that it also applies to those of
an earlier version of the chart.
*/}}
{{- define "revd.peering" -}}
{{- $member := dict -}}
{{- range .spec.containers }}{{ if eq .name "etcd" }}{{ $member = . }}{{ end }}{{ end -}}
{{- range $member.args }}
{{- if hasPrefix "--cluster-peers=" . }}
{{- $url := trimPrefix "--cluster-peers=" . | splitList "://" }}
scheme: {{ first $url }}
address: {{ last $url | quote }}
{{- else if hasPrefix "--root-password-file=" . }}
enforcesUsers: true
{{- end }}
{{- end }}
{{- range $member.env }}
{{- if and (eq .name "ETCD_PEER_AUTO_TLS") (eq (toString .value) "true") }}
selfSigned: true
{{- end }}
{{- end }}
{{- range .spec.volumes }}
{{- if eq .name "cluster-secret" }}
secret: {{ .secret.secretName }}/{{ (first .secret.items).key }}
{{- else if and (eq .name "data") (hasKey . "emptyDir") }}
ephemeral: true
{{- end }}
{{- end }}
{{- end -}}

{{/*
Why this upgrade would lose the quorum or the data, or never finish, and the steps that work. Empty
if it is safe, or if nothing is known to be installed. Arguments: root, and pod, the new template.
*/}}
{{- define "revd.upgradeProblem" -}}
{{- $root := .root -}}
{{- $name := include "revd.fullname" $root -}}
{{- $installed := include "revd.installed" (list $root "apps/v1" "StatefulSet" $name) | fromJson -}}
{{- if not $installed -}}
{{- include "revd.renameProblem" $root | default (include "revd.sizeProblem" (list $root dict)) -}}
{{- else if not (hasPrefix "revd-" (dig "metadata" "labels" "helm.sh/chart" "" $installed)) -}}
{{- print "the StatefulSet " $name " belongs to another chart, and etcd and revd cannot form "
  "one cluster. Follow \"Replace Bitnami's chart\" in revd's docs/guides/kubernetes.md: first "
  "remove any pre-stop hook, then delete the StatefulSet but not its claims, and upgrade again" -}}
{{- else -}}
{{- include "revd.sizeProblem" (list $root $installed)
  | default (include "revd.rolloutProblem" (list $root $installed .pod)) -}}
{{- end -}}
{{- end -}}

{{/* A StatefulSet with another name or namespace gets other claims. */}}
{{- define "revd.renameProblem" -}}
{{- if .Release.IsUpgrade -}}
{{- $problem := "" -}}
{{- $namespace := include "revd.namespace" . -}}
{{- range list .Release.Namespace $namespace | uniq -}}
{{- range (include "revd.installed" (list $ "apps/v1" "StatefulSet" "" .) | fromJson).items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- /* A parent chart may have this chart under several aliases. */ -}}
{{- $alias := dig "annotations" "revd/alias" "" .metadata -}}
{{- $isSameName := eq (get $labels "app.kubernetes.io/name") (include "revd.name" $) -}}
{{- $isSameAlias := ternary $isSameName (eq $alias $.Chart.Name) (empty $alias) -}}
{{- if and .spec.replicas $isSameAlias (hasPrefix "revd-" (get $labels "helm.sh/chart"))
  (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
{{- $problem = printf (print "the StatefulSet %s/%s would become %s/%s, and start without its "
  "data. Keep the names and the namespace, or first upgrade with them and replicaCount=0, then "
  "copy the claims to their new names, and then upgrade again")
  .metadata.namespace .metadata.name $namespace (include "revd.fullname" $) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $problem -}}
{{- end -}}
{{- end -}}

{{/* Arguments: root, and the installed StatefulSet. */}}
{{- define "revd.sizeProblem" -}}
{{- $root := first . -}}
{{- $pods := int $root.Values.replicaCount -}}
{{- $size := include "revd.size" $root | int -}}
{{- $installedSize := include "revd.installedSize" $root | int -}}
{{- $ready := dig "status" "readyReplicas" 0 (last .) | int -}}
{{- if eq $pods 0 -}}
{{- if and $installedSize (ne $size $installedSize) -}}
{{- printf "a stopped cluster cannot be resized: keep clusterSize=%d" $installedSize -}}
{{- end -}}
{{- else if le $pods (div $installedSize 2) -}}
{{- printf (print "replicaCount %d is less than a quorum of the %d members. First upgrade "
  "with replicaCount=%[2]d and clusterSize=%[3]d. When `revctl member list` shows %[3]d, upgrade "
  "with replicaCount=%[1]d") $pods $installedSize $size -}}
{{- else if le $pods (div $ready 2) -}}
{{- printf (print "replicaCount %d is less than a quorum of the %d members that are still "
  "ready. Upgrade again when `revctl member list` shows %d") $pods $ready $size -}}
{{- end -}}
{{- end -}}

{{/* Arguments: root, the installed StatefulSet, and the new pod template. */}}
{{- define "revd.rolloutProblem" -}}
{{- $root := index . 0 -}}
{{- $installed := index . 1 -}}
{{- $old := include "revd.peering" $installed.spec.template | fromYaml -}}
{{- $new := index . 2 | fromYaml | include "revd.peering" | fromYaml -}}
{{- $oldPods := int $installed.spec.replicas -}}
{{- $pods := int $root.Values.replicaCount -}}
{{- $size := include "revd.size" $root | int -}}
{{- $oldSize := include "revd.installedSize" $root | int | default $oldPods -}}
{{- $oldHash := dig "metadata" "annotations" "revd/pod-hash" "" $installed -}}
{{- $restarts := ne $oldHash (include "revd.podHash" (index . 2)) -}}
{{- $status := $installed.status | default dict -}}
{{- $isRolling := and $status.updateRevision
  (lt (int $status.updatedReplicas) (int $status.replicas)) -}}
{{- $changesSecret := ne (toString $old.secret) (toString $new.secret) -}}
{{- $changesScheme := ne (toString $old.scheme) $new.scheme -}}
{{- /* During a rollout, the first pod is the last that has the settings from before it. */ -}}
{{- $oldest := $old -}}
{{- if $isRolling -}}
{{- $name := print $installed.metadata.name "-0" -}}
{{- with include "revd.installed" (list $root "v1" "Pod" $name) | fromJson -}}
{{- $oldest = include "revd.peering" . | fromYaml -}}
{{- end -}}
{{- end -}}
{{- $stop := print "First upgrade with replicaCount=0, and when the pods are gone, with "
  "replicaCount=" $oldPods (ternary ". Without persistence, that loses the data" ""
  (not (empty $old.ephemeral))) -}}

{{- if and $old.enforcesUsers (not (include "revd.rootPassword" $root)) -}}
{{- print "authentication is stored in the data, and would stay on. First upgrade with the users "
  "and auth.rbac.enforce=false, then run `revctl auth disable` as root, and then upgrade with "
  "auth.rbac.create=false" -}}
{{- else if or (eq $pods 0) (eq $oldPods 0) (eq 1 (max $pods $oldPods)) -}}
{{- /* Old and new pods do not run at the same time. */ -}}
{{- else if ne (toString $old.address) $new.address -}}
{{- printf "the peer address cannot change from %s to %s while members run. %s"
  $old.address $new.address $stop -}}
{{- else if and (eq $new.scheme "http") (eq (toString $oldest.scheme) "https") $changesScheme -}}
{{- print "a member without peer TLS cannot join members that use it. " $stop -}}
{{- else if and (not $changesScheme) (ne (empty $old.selfSigned) (empty $new.selfSigned)) -}}
{{- print "members with and without auth.peer.useAutoTLS reject each other. " $stop -}}
{{- else if and $restarts (or (ne $pods $oldPods) (ne $size $oldSize) (ne $size $pods)) -}}
{{- print "this upgrade restarts the pods while the cluster is resized. First change only "
  "replicaCount and clusterSize, with the installed version of the chart. When `revctl member "
  "list` shows " $size " members and there are as many pods, make the other changes" -}}
{{- else if and $isRolling (or (ne $size $oldSize) (lt $pods (min $oldPods $oldSize))) -}}
{{- print "the last upgrade is still restarting the pods. First wait for `kubectl rollout status "
  "statefulset/" $installed.metadata.name "`, and then resize" -}}
{{- else if and $old.ephemeral $restarts (or (eq $size 2) $changesSecret $changesScheme) -}}
{{- print "without persistence, a restarted pod must join again, which needs three members, and "
  "the same cluster secret and peer scheme. First grow to three members, or save a snapshot and "
  "install again with startFromSnapshot" -}}
{{- else if or (and $changesSecret $changesScheme)
  (and (ne (toString $oldest.secret) (toString $new.secret)) (ne $oldest.scheme $new.scheme)) -}}
{{- print "one rollout cannot change both the cluster secret and auth.peer.secureTransport. First "
  "set clusterSecret or auth.rbac, and when all pods have restarted, change auth.peer" -}}
{{- end -}}
{{- end -}}
