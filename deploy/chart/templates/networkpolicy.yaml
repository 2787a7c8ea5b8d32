{{- if .Values.networkPolicy.enabled }}
{{- $ports := .Values.containerPorts }}
{{- $policy := .Values.networkPolicy }}
{{- $members := include "revd.selector" . | fromYaml }}
{{- $console := include "revd.console" . | fromYaml }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "revd.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $members | nindent 6 }}
  policyTypes: [Ingress{{ if include "revd.limitsEgress" . }}, Egress{{ end }}]
  ingress:
    # Without mutual TLS, the peer port gives access to all data.
    - ports: [{port: {{ $ports.peer }}}]
      from:
        - podSelector:
            matchLabels: {{- toYaml $members | nindent 14 }}
    - ports:
        - port: {{ $ports.client }}
        {{- if $console.exposed }}
        - port: {{ $console.port }}
        {{- end }}
      {{- if not $policy.allowExternal }}
      from:
        - podSelector:
            matchLabels: { {{- include "revd.fullname" . }}-client: "true"}
        # The members and the snapshot Job.
        - podSelector:
            matchLabels: {{- omit $members "app.kubernetes.io/component" | toYaml | nindent 14 }}
        {{- with $policy.ingressNSMatchLabels }}
        - namespaceSelector:
            matchLabels: {{- include "revd.matchLabels" . | nindent 14 }}
          {{- with $policy.ingressNSPodMatchLabels }}
          podSelector:
            matchLabels: {{- include "revd.matchLabels" . | nindent 14 }}
          {{- end }}
        {{- end }}
      {{- end }}
    - ports: [{port: {{ $ports.metrics }}}]
    {{- with $policy.extraIngress }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
  {{- if include "revd.limitsEgress" . }}
  egress:
    # DNS. OpenShift's servers listen on 5353.
    - ports:
        {{- range list 53 5353 }}
        - {port: {{ . }}, protocol: UDP}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
    - ports: [{port: {{ $ports.peer }}}, {port: {{ $ports.client }}}]
      to:
        - podSelector:
            matchLabels: {{- toYaml $members | nindent 14 }}
    {{- with $policy.extraEgress }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
