{{- range list "revd.rootPassword" "revd.clusterSecret" }}
{{- $source := include . $ | fromYaml }}
{{- if $source.value }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "revd.metadata" (dict "root" $ "name" $source.secret) | nindent 2 }}
type: Opaque
data:
  {{ $source.key }}: {{ quote $source.value }}
{{- end }}
{{- end }}
