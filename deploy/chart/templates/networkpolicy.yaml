{{- if .Values.networkPolicy.enabled }}
{{- $ports := .Values.containerPorts }}
{{- $members := include "revd.selector" . | fromYaml }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "revd.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $members | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Without mutual TLS, the peer port gives access to all data.
    - ports: [{port: {{ $ports.peer }}}]
      from:
        - podSelector:
            matchLabels: {{- toYaml $members | nindent 14 }}
    - ports: [{port: {{ $ports.client }}}]
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels: { {{- include "revd.fullname" . }}-client: "true"}
        # The members and the snapshot Job.
        - podSelector:
            matchLabels: {{- omit $members "app.kubernetes.io/component" | toYaml | nindent 14 }}
      {{- end }}
    - ports: [{port: {{ $ports.metrics }}}]
    {{- with .Values.networkPolicy.extraIngress }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end }}
