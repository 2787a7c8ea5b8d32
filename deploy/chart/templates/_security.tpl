{{/*
Where the root password is, as YAML: secret and key, value if the chart creates the Secret, and
enforced. Empty without users. `enabled` is the former name of `create`.
*/}}
{{- define "revd.rootPassword" -}}
{{- $rbac := .Values.auth.rbac -}}
{{- if or $rbac.create $rbac.enabled -}}
enforced: {{ include "revd.isOn" $rbac.enforce | default false }}
{{ if $rbac.existingSecret -}}
secret: {{ tpl $rbac.existingSecret . | quote }}
key: {{ $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
{{- else -}}
{{- $name := include "revd.fullname" . -}}
{{- $password := include "revd.text" $rbac.rootPassword -}}
{{- if not $password -}}
{{- /* Bitnami's chart generates a password, and this Secret may have the only copy. */ -}}
{{- $installed := include "revd.installed" (list . "v1" "Secret" $name) | fromJson -}}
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
cert and key, and mutual. ca is the CA's path if the Secret must have one; otherwise caDirectories
has the Secret and the system's CAs, for SSL_CERT_DIR.
Arguments: root, and side ("client" or "peer").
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
cert: {{ print $directory "/" $values.certFilename | quote }}
key: {{ print $directory "/" $values.certKeyFilename | quote }}
{{- if or $mutual $values.caFilename }}
ca: {{ print $directory "/" ($values.caFilename | default "ca.crt") | quote }}
{{- else }}
caDirectories: {{ $directory }}:/etc/ssl/certs
{{- end }}
{{- end }}
{{- end -}}
{{- end -}}

{{/*
Where the secret for joining is, like revd.rootPassword. Peer TLS does not affect it, because a
rollout cannot change both the secret and the scheme. Members that run with mutual TLS and without
a secret continue to do so.
*/}}
{{- define "revd.clusterSecret" -}}
{{- $values := .Values.clusterSecret -}}
{{- $name := include "revd.fullname" . -}}
{{- $password := include "revd.rootPassword" . | fromYaml -}}
{{- $client := include "revd.tls" (dict "root" . "side" "client") | fromYaml -}}
{{- $peer := include "revd.tls" (dict "root" . "side" "peer") | fromYaml -}}
{{- $installed := include "revd.installed" (list . "apps/v1" "StatefulSet" $name) | fromJson -}}
{{- $hasNone := false -}}
{{- if hasPrefix "revd-" (dig "metadata" "labels" "helm.sh/chart" "" $installed) -}}
{{- $hasNone = not (include "revd.peering" $installed.spec.template | fromYaml).secret -}}
{{- end -}}
{{- if $values.existingSecret -}}
secret: {{ tpl $values.existingSecret . | quote }}
key: {{ $values.existingSecretKey | quote }}
{{- else if $values.value -}}
secret: {{ $name }}-cluster
key: cluster-secret
value: {{ $values.value | b64enc | quote }}
{{- else if and $peer.mutual $hasNone -}}
{{- else if $password -}}
{{- pick $password "secret" "key" | toYaml -}}
{{- else if and $client.mutual (not $peer.mutual) -}}
{{- fail (print "clients need a certificate, but any pod could join as a member: set "
  "clusterSecret.existingSecret or clusterSecret.value, or use mutual TLS in auth.peer") -}}
{{- else -}}
{{- /* Not confidential: peers need a certificate, or any client can change the membership. */ -}}
secret: {{ $name }}-cluster
key: cluster-secret
value: {{ printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | b64enc | quote }}
{{- end -}}
{{- end -}}

{{/* The key and options of JSON Web Tokens, as YAML. Empty for revd's own tokens. */}}
{{- define "revd.jwt" -}}
{{- $token := .Values.auth.token | default dict -}}
{{- $key := $token.privateKey | default dict -}}
{{- $isChosen := and (include "revd.isOn" $token.enabled) (ne (toString $token.type) "simple") -}}
{{- if and $isChosen $key.existingSecret -}}
{{- $directory := "/opt/bitnami/etcd/certs/token" -}}
secret: {{ tpl $key.existingSecret . | quote }}
directory: {{ $directory }}
options: {{ print "jwt,priv-key=" $directory "/" ($key.filename | default "jwt-token.pem")
  ",sign-method=" ($token.signMethod | default "RS256")
  ",ttl=" ($token.ttl | default "10m") | quote }}
{{- end -}}
{{- end -}}

{{/* The console's url and port, and whether it is exposed, as YAML. Empty if it is off. */}}
{{- define "revd.console" -}}
{{- if (.Values.console).enabled -}}
{{- $port := .Values.console.port | default 2390 | int -}}
port: {{ $port }}
{{- $tls := include "revd.tls" (dict "root" . "side" "client") | fromYaml }}
{{- if .Values.console.expose }}
{{- $password := include "revd.rootPassword" . | fromYaml }}
{{- if not (and (eq $tls.scheme "https") (or $password.enforced $tls.mutual)) }}
{{- fail (print "console.expose needs auth.client.secureTransport, and users or client "
  "certificates. Without it, reach the console with `kubectl port-forward`") }}
{{- end }}
url: https://0.0.0.0:{{ $port }}
exposed: true
{{- else }}
url: {{ if $tls.mutual }}https{{ else }}http{{ end }}://127.0.0.1:{{ $port }}
{{- end }}
{{- end -}}
{{- end -}}

{{/*
The field securityContext. Arguments: root, the name of the value, and a map that may replace parts
of it.
*/}}
{{- define "revd.securityContext" -}}
{{- $root := index . 0 -}}
{{- $context := get $root.Values (index . 1) | deepCopy -}}
{{- range $key, $value := get (index . 2) (index . 1) | default dict -}}
{{- $_ := set $context $key $value -}}
{{- end -}}
{{- $mode := ((($root.Values.global).compatibility).openshift).adaptSecurityContext -}}
{{- $isOpenShift := $root.Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if or (eq (toString $mode) "force") (and $isOpenShift (ne (toString $mode) "disabled")) -}}
{{- /* OpenShift assigns these from the namespace's range, and rejects other values. */ -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if not $context.seLinuxOptions }}{{ $context = omit $context "seLinuxOptions" }}{{ end -}}
{{- end -}}
{{- if $context.enabled -}}
securityContext: {{- omit $context "enabled" | toYaml | nindent 2 }}
{{- end -}}
{{- end -}}

{{/* The fields that the pods of the members and of the snapshot Job share. */}}
{{- define "revd.podDefaults" -}}
# A Service named etcd would otherwise add variables that start with ETCD_.
enableServiceLinks: false
{{- $secrets := (.Values.global).imagePullSecrets | default list }}
{{- with concat $secrets (.Values.image.pullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
  {{- end }}
{{- end }}
{{- with .Values.runtimeClassName }}
runtimeClassName: {{ tpl . $ | quote }}
{{- end }}
{{- end -}}

{{- define "revd.containerDefaults" -}}
image: {{ include "revd.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end -}}
