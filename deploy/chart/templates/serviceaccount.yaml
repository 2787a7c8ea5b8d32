{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "revd.metadata" (dict "root" . "name" (include "revd.serviceAccount" .)
  "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
