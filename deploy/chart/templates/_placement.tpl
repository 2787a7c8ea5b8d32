{{/* The fields of a member's pod that select its node. */}}
{{- define "revd.placement" -}}
{{- $members := dict "matchLabels" (include "revd.selector" . | fromYaml) -}}
{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $presets := dict -}}
{{- range $field := list "podAffinity" "podAntiAffinity" -}}
{{- $preset := get $.Values (print $field "Preset") | toString -}}
{{- if eq $preset "hard" -}}
{{- $_ := set $presets $field (dict $required (list $node)) -}}
{{- else if eq $preset "soft" -}}
{{- $weighted := dict "weight" 100 "podAffinityTerm" $node -}}
{{- $_ := set $presets $field (dict $preferred (list $weighted)) -}}
{{- end -}}
{{- end -}}
{{- with .Values.nodeAffinityPreset -}}
{{- $label := dict "key" .key "operator" "In" "values" (.values | default list | toStrings) -}}
{{- $term := dict "matchExpressions" (list $label) -}}
{{- if eq (toString .type) "hard" -}}
{{- $_ := set $presets "nodeAffinity" (dict $required (dict "nodeSelectorTerms" (list $term))) -}}
{{- else if eq (toString .type) "soft" -}}
{{- $weighted := dict "weight" 1 "preference" $term -}}
{{- $_ := set $presets "nodeAffinity" (dict $preferred (list $weighted)) -}}
{{- end -}}
{{- end -}}
{{- with .Values.affinity | default $presets }}
affinity: {{- tpl (toYaml .) $ | nindent 2 }}
{{- end }}
{{- if .Values.topologySpreadConstraints }}
topologySpreadConstraints: {{- tpl (toYaml .Values.topologySpreadConstraints) . | nindent 2 }}
{{- else if .Values.zoneSpreadPreset }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq .Values.zoneSpreadPreset "hard"
      | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector: {{- toYaml $members | nindent 6 }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" "schedulerName" }}
{{- with get $.Values $field }}
{{ tpl (dict $field . | toYaml) $ }}
{{- end }}
{{- end }}
{{- end -}}
