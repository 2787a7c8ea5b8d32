{{/*
An installed object as JSON, or without a name the list of them. Empty at installation, and in
`helm template`. Arguments: root, API version, kind, name, and optionally a namespace.
This is the only call of `lookup`, so that tests can replace this file.
*/}}
{{- define "revd.installed" -}}
{{- $namespace := slice . 4 | first | default (include "revd.namespace" (first .)) -}}
{{- lookup (index . 1) (index . 2) $namespace (index . 3) | toJson -}}
{{- end -}}
