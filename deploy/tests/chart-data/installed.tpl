{{/* Stands in for a cluster that has the objects in .Values.installed. */}}
{{- define "revd.installed" -}}
{{- $namespace := slice . 4 | first | default (include "revd.namespace" (first .)) -}}
{{- $found := list -}}
{{- range (first .).Values.installed -}}
{{- if and (eq .kind (index $ 2)) (eq .metadata.namespace $namespace)
  (has (index $ 3) (list "" .metadata.name)) -}}
{{- $found = append $found . -}}
{{- end -}}
{{- end -}}
{{- empty (index . 3) | ternary (dict "items" $found) (first $found | default dict) | toJson -}}
{{- end -}}
