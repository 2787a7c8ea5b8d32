{{- $job := include "revd.job" . }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "revd.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  # The headless Service also lists the members that are not ready.
  selector:
    matchLabels:
      {{- include "revd.selector" $ | nindent 6 }}
      revd/service: headless
  endpoints:
    - port: metrics
      interval: {{ .interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # A restarted pod has a new address, and the rules would report the old one as down.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $groups := ($.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- /* Every rule's result has the label job, so this limits it to the release. */}}
{{- $scope := printf `and on (job) label_replace(vector(1), "job", %q, "", "")` $job }}
{{- range $groups }}
{{- range .rules }}
{{- $_ := set . "expr" (printf "(\n%s\n) %s" (trim .expr) $scope) }}
{{- if .alert }}
{{- /* Aggregation drops this label, and Alertmanager routes by it. */}}
{{- $_ = set .labels "namespace" $.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "revd.metadata" (dict "root" $ "labels" .additionalLabels) | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
    {{- with .rules }}
    - name: {{ include "revd.fullname" $ }}-extra
      rules: {{- tpl (toYaml .) $ | nindent 8 }}
    {{- end }}
{{- end }}
{{- end }}
