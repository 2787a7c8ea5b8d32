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
    - port: {{ $.Values.service.metricsPortNameOverride | default "metrics" }}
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
{{- $_ = set .labels "namespace" (include "revd.namespace" $) }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- $metadata := dict "root" $ "labels" .additionalLabels "namespace" .namespace }}
  {{- include "revd.metadata" $metadata | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
    {{- if and $.Values.disasterRecovery.enabled (int $.Values.replicaCount) }}
    {{- $namespace := include "revd.namespace" $ }}
    {{- $name := include "revd.snapshotJob" $ }}
    {{- $cronJob := printf "{namespace=%q, cronjob=%q}" $namespace $name }}
    # These metrics are from kube-state-metrics. A Job that overlaps the next is not a failure.
    - name: revd-snapshots
      rules:
        - alert: RevdSnapshotJobFailing
          expr: |
            max(kube_cronjob_status_last_schedule_time{{ $cronJob }})
            > (max(kube_cronjob_status_last_successful_time{{ $cronJob }}) or vector(0))
            unless max(changes(kube_cronjob_status_last_successful_time{{ $cronJob }}[5m])) > 0
          for: {{ add 300 (int $.Values.disasterRecovery.cronjob.activeDeadlineSeconds) }}s
          labels: {severity: warning, job: {{ quote $job }}, namespace: {{ quote $namespace }}}
          annotations:
            summary: The scheduled snapshots of a revd cluster fail.
            description: The last Job of the CronJob {{ $name }} has saved no snapshot.
            runbook: docs/guides/kubernetes.md#monitor
    {{- end }}
    {{- with .rules }}
    - name: {{ include "revd.fullname" $ }}-extra
      rules: {{- tpl (toYaml .) $ | nindent 8 }}
    {{- end }}
{{- end }}
{{- end }}
