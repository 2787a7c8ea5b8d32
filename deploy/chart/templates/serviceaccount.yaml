{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "revd.metadata" (dict "root" . "name" (include "revd.serviceAccount" .)
  "annotations" .Values.serviceAccount.annotations "labels" .Values.serviceAccount.labels)
  | nindent 2 }}
automountServiceAccountToken: {{ not (empty .Values.serviceAccount.automountServiceAccountToken) }}
{{- end }}
