{{- include "revd.check" . }}
{{- $name := include "revd.fullname" . }}
{{- $domain := include "revd.podDomain" . }}
{{- $ports := .Values.containerPorts }}
{{- $client := include "revd.tls" (dict "root" . "side" "client") | fromYaml }}
{{- $peer := include "revd.tls" (dict "root" . "side" "peer") | fromYaml }}
{{- $password := include "revd.rootPassword" . | fromYaml }}
{{- $clusterSecret := include "revd.clusterSecret" . | fromYaml }}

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
  "ETCD_AUTO_COMPACTION_MODE" .Values.autoCompactionMode
  "ETCD_AUTO_COMPACTION_RETENTION" .Values.autoCompactionRetention
  "ETCD_LOG_LEVEL" .Values.logLevel }}
{{- range $prefix, $tls := dict "ETCD_" $client "ETCD_PEER_" $peer }}
{{- $_ := set $env (print $prefix "AUTO_TLS") $tls.auto }}
{{- $_ = set $env (print $prefix "CERT_FILE") $tls.cert }}
{{- $_ = set $env (print $prefix "KEY_FILE") $tls.key }}
{{- if $tls.mutual }}
{{- $_ = set $env (print $prefix "TRUSTED_CA_FILE") $tls.ca }}
{{- $_ = set $env (print $prefix "CLIENT_CERT_AUTH") true }}
{{- end }}
{{- end }}
{{- if .Values.auth.peer.certManager.enabled }}
{{- /* The issuer may also sign the certificates of clients. */}}
{{- $_ := set $env "ETCD_PEER_CERT_ALLOWED_CN" (print $name "-peer") }}
{{- end }}
{{- if $restore }}
{{- $path := list "/snapshots" $restore.file | compact | join "/" }}
{{- $_ := set $env "ETCD_CLUSTER_RESTORE_FROM" $path }}
{{- $_ = set $env "ETCD_CLUSTER_RESTORE_BUMP_REVISION" .Values.startFromSnapshot.bumpRevision }}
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
{{- range .Values.extraEnvVars }}
{{- $_ := unset $env .name }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "revd.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  selector:
    matchLabels: {{- include "revd.selector" . | nindent 6 }}
  serviceName: {{ $name }}-headless
  # No member is ready until the others run.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  # Nothing in here may depend on the size, or resizing would restart the members.
  template:
    metadata:
      labels: {{- include "revd.labels" (dict "root" . "labels" .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- tpl (toYaml .) $ | nindent 8 }}
      {{- end }}
    spec:
      {{- include "revd.podDefaults" . | nindent 6 }}
      {{- with include "revd.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      # Kubernetes fills in this alias, and would restore a removed name from it.
      serviceAccount: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- include "revd.placement" . | trim | nindent 6 }}
      {{- with .Values.initContainers }}
      initContainers: {{- tpl (toYaml .) $ | nindent 8 }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "revd.containerDefaults" . | nindent 10 }}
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
            {{- if $password }}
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
            {{- tpl (toYaml .) $ | nindent 12 }}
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
          {{- range $probe, $path := dict
            "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $settings := get $.Values $probe }}
          {{- if $settings.enabled }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: metrics}
            {{- omit $settings "enabled" | toYaml | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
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
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- tpl (toYaml .) $ | nindent 8 }}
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
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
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
