{{/* "etcd" or the chart's alias, so that a release replaces the objects of Bitnami's chart. */}}
{{- define "revd.name" -}}
{{- .Values.nameOverride | default (ternary "etcd" .Chart.Name (eq .Chart.Name "revd")) -}}
{{- end -}}

{{- define "revd.fullname" -}}
{{- $name := include "revd.name" . -}}
{{- $qualified := printf "%s-%s" .Release.Name $name -}}
{{- .Values.fullnameOverride
  | default (ternary .Release.Name $qualified (contains $name .Release.Name)) -}}
{{- end -}}

{{/*
Parent charts call these two, which Bitnami's chart provides. Template names are global, so the
first must also give the usual name to any other chart that calls it.
*/}}
{{- define "common.names.fullname" -}}
{{- include "revd.fullname" . | replace "." "-" | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "etcd.secretName" -}}
{{- (include "revd.rootPassword" . | fromYaml).secret | default (include "revd.fullname" .) -}}
{{- end -}}

{{- define "revd.namespace" -}}
{{- .Values.namespaceOverride | default .Release.Namespace -}}
{{- end -}}

{{/* The DNS name of the client Service. */}}
{{- define "revd.serviceHost" -}}
{{ include "revd.fullname" . }}.{{ include "revd.namespace" . }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "revd.servicePort" -}}
{{ .Values.service.port | default .Values.service.ports.client | int }}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "revd.podDomain" -}}
{{- $namespace := include "revd.namespace" . -}}
{{ include "revd.fullname" . }}-headless.{{ $namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The host and port of the client Service, or without it of the first pod. */}}
{{- define "revd.endpoint" -}}
{{- if include "revd.isOn" .Values.service.enabled -}}
{{ include "revd.serviceHost" . }}:{{ include "revd.servicePort" . }}
{{- else -}}
{{ include "revd.fullname" . }}-0.{{ include "revd.podDomain" . }}:
{{- .Values.containerPorts.client }}
{{- end -}}
{{- end -}}

{{- define "revd.snapshotJob" -}}
{{- /* The name of a CronJob has at most 52 characters. */ -}}
{{ include "revd.fullname" . | trunc 40 | trimSuffix "-" }}-snapshotter
{{- end -}}

{{- define "revd.snapshotClaim" -}}
{{- tpl (.Values.disasterRecovery.pvc.existingClaim | default "") .
  | default (printf "%s-snapshotter" (include "revd.fullname" .)) -}}
{{- end -}}

{{/* The ServiceAccount of the members. Empty for the namespace's default. */}}
{{- define "revd.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
{{- if .name }}{{ tpl .name $ }}{{ else if .create }}{{ include "revd.fullname" $ }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* The alert rules need one Prometheus job per cluster. */}}
{{- define "revd.job" -}}
{{ include "revd.namespace" . }}/{{ include "revd.fullname" . }}
{{- end -}}

{{- define "revd.image" -}}
{{- $image := .Values.image -}}
{{- $registry := (.Values.global).imageRegistry | default $image.registry -}}
{{- list $registry $image.repository | compact | join "/" -}}
{{- if $image.digest }}@{{ $image.digest }}
{{- else }}:{{ $image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{- define "revd.selector" -}}
app.kubernetes.io/name: {{ include "revd.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: etcd
{{- end -}}

{{/* Arguments: root; optionally component, and labels, which cannot replace the selector's. */}}
{{- define "revd.labels" -}}
{{- $root := .root -}}
{{- $labels := include "revd.selector" $root | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/component" (.component | default "etcd") -}}
{{- $_ = set $labels "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ = set $labels "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- $_ = set $labels "helm.sh/chart" (printf "revd-%s" $root.Chart.Version | replace "+" "_") -}}
{{- $labels = merge $labels (.labels | default dict) ($root.Values.commonLabels | default dict) -}}
{{- tpl (toYaml $labels) $root -}}
{{- end -}}

{{/* Arguments: those of revd.labels; optionally annotations, namespace, and suffix or name. */}}
{{- define "revd.metadata" -}}
{{- $root := .root -}}
{{- $name := .name | default (print (include "revd.fullname" $root) (.suffix | default "")) -}}
name: {{ $name | quote }}
namespace: {{ .namespace | default (include "revd.namespace" $root) | quote }}
labels: {{- include "revd.labels" . | nindent 2 }}
{{- with merge dict (.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations: {{- tpl (toYaml .) $root | nindent 2 }}
{{- end }}
{{- end -}}

{{/* A switch that is on by default. With `--reuse-values`, a new value has no default. */}}
{{- define "revd.isOn" -}}
{{- if ne (toString .) "false" }}true{{ end -}}
{{- end -}}

{{/* A value as text. Helm reads numbers as floats, and would print 1000000 as 1e+06. */}}
{{- define "revd.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* Labels whose values may be numbers or booleans, as `--set` makes them. */}}
{{- define "revd.matchLabels" -}}
{{- $labels := dict -}}
{{- range $key, $value := . }}{{ $_ := set $labels $key (include "revd.text" $value) }}{{ end -}}
{{- toYaml $labels -}}
{{- end -}}
