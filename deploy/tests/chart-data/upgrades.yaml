{{- /*
Prints what the chart decides for each upgrade in .Values.upgrades, which has the name, the values
before and after, and optionally those of the first pod if a rollout is in progress. One run of Helm
decides them all.
*/}}
{{- define "test.objects" -}}
{{- range list "statefulset" "size" }}
- {{ include (printf "%s/%s.yaml" $.Template.BasePath .) $ | fromYaml | toJson }}
{{- end }}
{{- end -}}

{{- $defaults := omit .Values "upgrades" }}
{{- $rendered := dict }}
{{- $release := dict "Name" "rel" "Namespace" "ns" "Service" "Helm" "IsUpgrade" true }}
kind: Decisions
decisions:
{{- range .Values.upgrades }}
{{- $roots := dict }}
{{- range $step, $values := pick . "first" "before" "after" }}
{{- $root := pick $ "Chart" "Capabilities" "Files" "Template" }}
{{- $_ := set $root "Values" (mergeOverwrite (deepCopy $defaults) $values) }}
{{- $_ = set $root "Release" $release }}
{{- $_ = set $roots $step $root }}
{{- end }}
{{- $key := toJson .before }}
{{- if not (hasKey $rendered $key) }}
{{- $_ := set $rendered $key (include "test.objects" $roots.before) }}
{{- end }}
{{- $objects := get $rendered $key | fromYamlArray }}
{{- with $roots.first }}
{{- $replicas := (first $objects).spec.replicas }}
{{- $status := dict "updateRevision" "new" "replicas" $replicas "updatedReplicas" 1 }}
{{- $_ := set (first $objects) "status" $status }}
{{- $pod := dict "kind" "Pod" "metadata" (dict "name" "rel-etcd-0" "namespace" "ns") }}
{{- $objects = append $objects (merge $pod (include "revd.pod" . | fromYaml)) }}
{{- end }}
{{- $_ := set $roots.after.Values "installed" $objects }}
{{- $upgrade := dict "root" $roots.after "pod" (include "revd.pod" $roots.after) }}
  {{ quote .name }}: {{ include "revd.upgradeProblem" $upgrade | quote }}
{{- end }}
