{{- include "revd.check" . }}
{{- $pod := include "revd.pod" . }}
{{- with include "revd.upgradeProblem" (dict "root" . "pod" $pod) }}{{ fail . }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* Kubernetes adds defaults to the template, so the next upgrade compares this instead. */}}
  {{- $annotations := dict "revd/pod-hash" (include "revd.podHash" $pod) }}
  {{- $_ := set $annotations "revd/alias" .Chart.Name }}
  {{- include "revd.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  selector:
    matchLabels: {{- include "revd.selector" . | nindent 6 }}
  serviceName: {{ include "revd.fullname" . }}-headless
  # No member is ready until the others run.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  template: {{- $pod | trim | nindent 4 }}
  {{- if or .Values.persistence.enabled .Values.extraVolumeClaimTemplates }}
  volumeClaimTemplates:
  {{- end }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .annotations }}
        annotations: {{- tpl (toYaml .) $ | nindent 10 }}
        {{- end }}
        {{- with .labels }}
        labels: {{- tpl (toYaml .) $ | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        resources:
          requests: {storage: {{ quote .size }}}
        {{- with .selector }}
        selector: {{- tpl (toYaml .) $ | nindent 10 }}
        {{- end }}
        {{- $global := $.Values.global | default dict }}
        {{- with coalesce .storageClass $global.storageClass $global.defaultStorageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
  {{- end }}
  {{- end }}
  {{- with .Values.extraVolumeClaimTemplates }}
    {{- tpl (toYaml .) $ | nindent 4 }}
  {{- end }}
