{{/*
Where the root password is, as YAML: secret and key, and value if the chart creates the Secret.
Empty without users. `enabled` is the former name of `create`.
*/}}
{{- define "revd.rootPassword" -}}
{{- $rbac := .Values.auth.rbac -}}
{{- if or $rbac.create $rbac.enabled -}}
{{- if $rbac.existingSecret -}}
secret: {{ tpl $rbac.existingSecret . | quote }}
key: {{ $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
{{- else -}}
{{- $name := include "revd.fullname" . -}}
{{- $password := include "revd.text" $rbac.rootPassword -}}
{{- if not $password -}}
{{- /* Bitnami's chart generates a password, and this Secret may have the only copy. */ -}}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- $password = dig "data" "etcd-root-password" "" $installed | b64dec -}}
{{- end -}}
{{- if not $password -}}
{{- fail (print "the user root needs a password: set auth.rbac.existingSecret or "
  "auth.rbac.rootPassword, or set auth.rbac.create=false to run without users") -}}
{{- end -}}
secret: {{ $name | quote }}
key: etcd-root-password
value: {{ $password | b64enc | quote }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The TLS settings of a port, as YAML: scheme; with TLS either auto, or secret, directory, the paths
cert, key and ca, and mutual. Arguments: root, and side ("client" or "peer").
*/}}
{{- define "revd.tls" -}}
{{- $values := get .root.Values.auth .side -}}
{{- $prefix := print "auth." .side -}}
{{- $issued := $values.certManager.enabled -}}
{{- $mutual := or $values.enableAuthentication (and $issued (eq .side "peer")) -}}
{{- $directory := print "/opt/bitnami/etcd/certs/" .side -}}
{{- if not $values.secureTransport -}}
{{- if or $values.enableAuthentication $issued -}}
{{- fail (printf "certificates need TLS: set %s.secureTransport=true" $prefix) -}}
{{- end -}}
scheme: http
{{- else if ne 1 (list $values.existingSecret $issued $values.useAutoTLS | compact | len) -}}
{{- fail (print $prefix ".secureTransport needs one source of certificates: set exactly one of "
  "existingSecret, certManager.enabled and useAutoTLS in " $prefix) -}}
{{- else if $values.useAutoTLS -}}
{{- if $mutual -}}
{{- fail (print $prefix ".enableAuthentication needs a CA, and useAutoTLS has none: use "
  "existingSecret or certManager") -}}
{{- end -}}
scheme: https
auto: true
{{- else -}}
scheme: https
directory: {{ $directory }}
mutual: {{ or $mutual (not (empty $values.caFilename)) }}
{{- if $issued }}
secret: {{ include "revd.fullname" .root }}-{{ .side }}-tls
cert: {{ $directory }}/tls.crt
key: {{ $directory }}/tls.key
ca: {{ $directory }}/ca.crt
{{- else }}
secret: {{ tpl $values.existingSecret .root | quote }}
cert: {{ $directory }}/{{ $values.certFilename }}
key: {{ $directory }}/{{ $values.certKeyFilename }}
ca: {{ $directory }}/{{ $values.caFilename | default "ca.crt" }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* Where the secret for joining is, like revd.rootPassword. Empty if certificates replace it. */}}
{{- define "revd.clusterSecret" -}}
{{- $values := .Values.clusterSecret -}}
{{- $name := include "revd.fullname" . -}}
{{- $password := include "revd.rootPassword" . | fromYaml -}}
{{- $client := include "revd.tls" (dict "root" . "side" "client") | fromYaml -}}
{{- $peer := include "revd.tls" (dict "root" . "side" "peer") | fromYaml -}}
{{- if $values.existingSecret -}}
secret: {{ tpl $values.existingSecret . | quote }}
key: {{ $values.existingSecretKey | quote }}
{{- else if $values.value -}}
secret: {{ $name }}-cluster
key: cluster-secret
value: {{ $values.value | b64enc | quote }}
{{- else if $peer.mutual -}}
{{- else if $password -}}
{{- pick $password "secret" "key" | toYaml -}}
{{- else if $client.mutual -}}
{{- fail (print "clients need a certificate, but any pod could join as a member: set "
  "clusterSecret.existingSecret or clusterSecret.value, or use mutual TLS in auth.peer") -}}
{{- else -}}
{{- /* Not confidential: without authentication, any client can change the membership. */ -}}
secret: {{ $name }}-cluster
key: cluster-secret
value: {{ printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | b64enc | quote }}
{{- end -}}
{{- end -}}

{{/* The fields that the pods of the members and of the snapshot Job share. */}}
{{- define "revd.podDefaults" -}}
automountServiceAccountToken: false
# A Service named etcd would otherwise add variables that start with ETCD_.
enableServiceLinks: false
{{- $secrets := (.Values.global).imagePullSecrets | default list }}
{{- with concat $secrets (.Values.image.pullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
  {{- end }}
{{- end }}
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "revd.containerDefaults" -}}
image: {{ include "revd.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end -}}
