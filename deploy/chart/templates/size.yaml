apiVersion: v1
kind: ConfigMap
metadata: {{- include "revd.metadata" (dict "root" . "suffix" "-size") | nindent 2 }}
data:
  size: {{ include "revd.size" . | quote }}
  runtime.yaml: {{ .Values.runtimeConfig | default dict | toJson | quote }}
