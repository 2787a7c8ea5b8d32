{{/* A member's pod. It must not depend on the size, or resizing would restart the members. */}}
{{- define "revd.pod" -}}
{{- $name := include "revd.fullname" . }}
{{- $domain := include "revd.podDomain" . }}
{{- $ports := .Values.containerPorts }}
{{- $client := include "revd.tls" (dict "root" . "side" "client") | fromYaml }}
{{- $peer := include "revd.tls" (dict "root" . "side" "peer") | fromYaml }}
{{- $password := include "revd.rootPassword" . | fromYaml }}
{{- $clusterSecret := include "revd.clusterSecret" . | fromYaml }}
{{- $jwt := include "revd.jwt" . | fromYaml }}
{{- $console := include "revd.console" . | fromYaml }}

{{- $archive := dict }}
{{- if (.Values.archive).enabled }}
{{- $archive = .Values.archive }}
{{- end }}

{{- $restoresArchive := false }}
{{- $restore := dict }}
{{- if .Values.startFromSnapshot.enabled }}
{{- $restore = dict "claim" .Values.startFromSnapshot.existingClaim
  "file" .Values.startFromSnapshot.snapshotFilename }}
{{- else if ($archive.restore).enabled }}
{{- $restoresArchive = true }}
{{- else if and .Values.disasterRecovery.enabled .Values.disasterRecovery.restore }}
{{- $restore = dict "claim" (include "revd.snapshotClaim" .)
  "subPath" .Values.disasterRecovery.pvc.subPath }}
{{- end }}

{{- /* revd rejects a flag that disagrees with a variable, so what users may set is a variable. */}}
{{- $env := dict
  "ETCD_LISTEN_CLIENT_URLS" (printf "%s://0.0.0.0:%d" $client.scheme (int $ports.client))
  "ETCD_LISTEN_PEER_URLS" (printf "%s://0.0.0.0:%d" $peer.scheme (int $ports.peer))
  "ETCD_LISTEN_METRICS_URLS" (printf "http://0.0.0.0:%d" (int $ports.metrics))
  "ETCD_ADVERTISE_CLIENT_URLS"
    (printf "%s://$(MY_POD_NAME).%s:%d" $client.scheme $domain (int $ports.client))
  "ETCD_CLUSTER_VOTERS" .Values.voterCount
  "ETCD_AUTO_COMPACTION_MODE" .Values.autoCompactionMode
  "ETCD_AUTO_COMPACTION_RETENTION" .Values.autoCompactionRetention
  "ETCD_AUTH_TOKEN" $jwt.options
  "ETCD_LISTEN_CONSOLE_URLS" $console.url
  "ETCD_RUNTIME_CONFIG_FILE" "/etc/revd/size/runtime.yaml"
  "ETCD_LOG_LEVEL" .Values.logLevel
  "SSL_CERT_DIR" $peer.caDirectories }}
{{- if and $console .Values.console.allowWrites }}
{{- $_ := set $env "ETCD_CONSOLE_ALLOW_WRITES" true }}
{{- end }}
{{- $ttl := (.Values.auth.token).ttl | default "10m" }}
{{- if and (not $jwt) (ne $ttl "10m") }}
{{- $seconds := toDate "2006-01-02Z07" "1970-01-01Z" | mustDateModify $ttl | unixEpoch }}
{{- $_ := set $env "ETCD_AUTH_TOKEN_TTL" $seconds }}
{{- end }}
{{- range $prefix, $tls := dict "ETCD_" $client "ETCD_PEER_" $peer }}
{{- $_ := set $env (print $prefix "AUTO_TLS") $tls.auto }}
{{- $_ = set $env (print $prefix "CERT_FILE") $tls.cert }}
{{- $_ = set $env (print $prefix "KEY_FILE") $tls.key }}
{{- if $tls.mutual }}
{{- $_ = set $env (print $prefix "TRUSTED_CA_FILE") $tls.ca }}
{{- $_ = set $env (print $prefix "CLIENT_CERT_AUTH") true }}
{{- end }}
{{- end }}
{{- /*
A peer is recognized by a name in its certificate, because the CA may also sign those of clients.
Its address cannot be checked: a wildcard needs reverse DNS, and a mesh's proxy hides the address.
*/}}
{{- $extraNames := list }}
{{- range .Values.extraEnvVars }}{{ $extraNames = append $extraNames .name }}{{ end }}
{{- if .Values.auth.peer.certManager.enabled }}
{{- $_ := set $env "ETCD_PEER_CERT_ALLOWED_CN" (print $name "-peer") }}
{{- $_ = set $env "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION" true }}
{{- else if and $peer.mutual (not (or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret
  (has "ETCD_PEER_CLIENT_CERT_FILE" $extraNames))) }}
{{- /* Those may bring other names, which these would replace, reject or conflict with. */}}
{{- if not (has "ETCD_PEER_CERT_ALLOWED_CN" $extraNames) }}
{{- $hosts := list }}
{{- range until 9 }}{{ $hosts = append $hosts (printf "%s-%d.%s" $name . $domain) }}{{ end }}
{{- $_ := set $env "ETCD_PEER_CERT_ALLOWED_HOSTNAME" (join "," $hosts) }}
{{- end }}
{{- $_ := set $env "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION" true }}
{{- end }}
{{- if $restore }}
{{- $path := list "/snapshots" $restore.file | compact | join "/" }}
{{- $_ := set $env "ETCD_CLUSTER_RESTORE_FROM" $path }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_BUMP_REVISION" .Values.startFromSnapshot.bumpRevision }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_TIMELINE" .Values.startFromSnapshot.abandonTimeline }}
{{- end }}
{{- with $archive }}
{{- $url := .url | default "file:///archive" }}
{{- $_ := set $env "ETCD_ARCHIVE_URL" $url }}
{{- $_ = set $env "ETCD_ARCHIVE_RETENTION" .retention }}
{{- if .keySecret }}
{{- $_ = set $env "ETCD_ARCHIVE_KEY_FILE" "/etc/revd/archive/key" }}
{{- end }}
{{- if $restoresArchive }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_FROM" (.restore.url | default $url) }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_AT" .restore.at }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_TIMELINE" .restore.timeline }}
{{- end }}
{{- end }}
{{- range $extraNames }}
{{- $_ := unset $env (replace "ETCD_EXPERIMENTAL_" "ETCD_" .) }}
{{- end }}
metadata:
  labels: {{- include "revd.labels" (dict "root" . "labels" .Values.podLabels) | nindent 4 }}
  {{- $scraping := and .Values.metrics.enabled .Values.metrics.podAnnotations | default dict }}
  {{- with merge dict (.Values.podAnnotations | default dict) $scraping }}
  annotations: {{- tpl (toYaml .) $ | nindent 4 }}
  {{- end }}
spec:
  {{- include "revd.podDefaults" . | nindent 2 }}
  {{- include "revd.securityContext" (list . "podSecurityContext" dict) | nindent 2 }}
  automountServiceAccountToken: {{ .Values.automountServiceAccountToken | default false }}
  {{- range $field := list "hostAliases" "shareProcessNamespace" }}
  {{- with get $.Values $field }}
  {{- tpl (dict $field . | toYaml) $ | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- with include "revd.serviceAccount" . }}
  serviceAccountName: {{ quote . }}
  # Kubernetes fills in this alias, and would restore a removed name from it.
  serviceAccount: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 30 | int }}
  {{- include "revd.placement" . | trim | nindent 2 }}
  {{- with .Values.initContainers }}
  initContainers: {{- tpl (toYaml .) $ | nindent 4 }}
  {{- end }}
  containers:
    - name: etcd
      {{- include "revd.containerDefaults" . | nindent 6 }}
      {{- include "revd.securityContext" (list . "containerSecurityContext" dict) | nindent 6 }}
      command: [/usr/local/bin/revd]
      args:
        - --name=$(MY_POD_NAME)
        - --data-dir=/bitnami/etcd/data
        {{- $host := printf "%s-{ordinal}.%s" $name $domain }}
        - --cluster-peers={{ $peer.scheme }}://{{ $host }}:{{ $ports.peer }}
        - --cluster-size-file=/etc/revd/size/size
        {{- if $clusterSecret }}
        - --cluster-secret-file=/etc/revd/cluster/secret
        {{- end }}
        {{- if $password.enforced }}
        - --root-password-file=/etc/revd/root/password
        {{- end }}
      env:
        - name: MY_POD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: MY_POD_IP
          valueFrom:
            fieldRef: {fieldPath: status.podIP}
        {{- range $variable, $value := $env }}
        {{- with include "revd.text" $value }}
        - name: {{ $variable }}
          value: {{ quote . }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraEnvVars }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
      {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret $archive.credentialsSecret }}
      envFrom:
        {{- with $archive.credentialsSecret }}
        - secretRef: {name: {{ tpl . $ | quote }}}
        {{- end }}
        {{- with .Values.extraEnvVarsCM }}
        - configMapRef: {name: {{ tpl . $ | quote }}}
        {{- end }}
        {{- with .Values.extraEnvVarsSecret }}
        - secretRef: {name: {{ tpl . $ | quote }}}
        {{- end }}
      {{- end }}
      ports:
        - {name: client, containerPort: {{ $ports.client }}}
        - {name: peer, containerPort: {{ $ports.peer }}}
        - {name: metrics, containerPort: {{ $ports.metrics }}}
        {{- if $console.exposed }}
        - {name: console, containerPort: {{ $console.port }}}
        {{- end }}
      {{- range $probe, $path := dict
        "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
      {{- $settings := get $.Values $probe }}
      {{- if $settings.enabled }}
      {{ $probe }}:
        httpGet: {path: {{ $path }}, port: metrics}
        {{- omit $settings "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with .Values.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - {name: data, mountPath: /bitnami/etcd}
        - {name: tmp, mountPath: /tmp}
        # A directory, because the kubelet does not update a file that is mounted by subPath.
        - {name: size, mountPath: /etc/revd/size, readOnly: true}
        {{- if $clusterSecret }}
        - {name: cluster-secret, mountPath: /etc/revd/cluster, readOnly: true}
        {{- end }}
        {{- if $password }}
        - {name: root-password, mountPath: /etc/revd/root, readOnly: true}
        {{- end }}
        {{- range $side, $tls := dict "client" $client "peer" $peer }}
        {{- if $tls.secret }}
        - {name: {{ $side }}-tls, mountPath: {{ $tls.directory }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- with $jwt }}
        - {name: token-key, mountPath: {{ .directory }}, readOnly: true}
        {{- end }}
        {{- if $restore }}
        - name: snapshots
          mountPath: /snapshots
          readOnly: true
          {{- with $restore.subPath }}
          subPath: {{ quote . }}
          {{- end }}
        {{- end }}
        {{- if $archive.existingClaim }}
        - {name: archive, mountPath: /archive}
        {{- end }}
        {{- if $archive.keySecret }}
        - {name: archive-key, mountPath: /etc/revd/archive, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
    {{- with .Values.sidecars }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
  volumes:
    {{- if not .Values.persistence.enabled }}
    - {name: data, emptyDir: {}}
    {{- end }}
    - {name: tmp, emptyDir: {}}
    - name: size
      configMap: {name: {{ $name }}-size}
    {{- with $clusterSecret }}
    - name: cluster-secret
      secret:
        secretName: {{ quote .secret }}
        items: [{key: {{ quote .key }}, path: secret}]
    {{- end }}
    {{- with $password }}
    - name: root-password
      secret:
        secretName: {{ quote .secret }}
        items: [{key: {{ quote .key }}, path: password}]
    {{- end }}
    {{- range $side, $tls := dict "client" $client "peer" $peer }}
    {{- if $tls.secret }}
    - name: {{ $side }}-tls
      secret: {secretName: {{ quote $tls.secret }}}
    {{- end }}
    {{- end }}
    {{- with $jwt }}
    - name: token-key
      secret: {secretName: {{ quote .secret }}}
    {{- end }}
    {{- with $restore }}
    - name: snapshots
      persistentVolumeClaim: {claimName: {{ quote .claim }}, readOnly: true}
    {{- end }}
    {{- with $archive.existingClaim }}
    - name: archive
      persistentVolumeClaim: {claimName: {{ tpl . $ | quote }}}
    {{- end }}
    {{- with $archive.keySecret }}
    - name: archive-key
      secret:
        secretName: {{ tpl . $ | quote }}
        items: [{key: {{ quote $archive.keySecretKey }}, path: key}]
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end -}}
