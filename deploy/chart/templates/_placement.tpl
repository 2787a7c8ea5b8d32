{{/* The fields of a member's pod that select its node. */}}
{{- define "revd.placement" -}}
{{- $members := dict "matchLabels" (include "revd.selector" . | fromYaml) -}}
{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members -}}
{{- if .Values.affinity }}
affinity: {{- tpl (toYaml .Values.affinity) . | nindent 2 }}
{{- else if eq .Values.podAntiAffinityPreset "hard" }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: {{- list $node | toYaml | nindent 6 }}
{{- else if eq .Values.podAntiAffinityPreset "soft" }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm: {{- toYaml $node | nindent 10 }}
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
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ tpl (dict $field . | toYaml) $ }}
{{- end }}
{{- end }}
{{- end -}}
