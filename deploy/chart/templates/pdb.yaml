{{- /* A smaller cluster has no member to spare, so a budget would only block every drain. */}}
{{- if and .Values.pdb.create (ge (include "revd.size" . | int) 3) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "revd.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- if .Values.pdb.minAvailable }}
  minAvailable: {{ .Values.pdb.minAvailable }}
  {{- else }}
  maxUnavailable: {{ include "revd.text" .Values.pdb.maxUnavailable | default 1 }}
  {{- end }}
  selector:
    matchLabels: {{- include "revd.selector" . | nindent 6 }}
{{- end }}
