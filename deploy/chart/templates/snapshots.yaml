{{- if .Values.disasterRecovery.enabled }}
{{- $job := .Values.disasterRecovery.cronjob }}
{{- $pvc := .Values.disasterRecovery.pvc }}
{{- $tls := include "revd.tls" (dict "root" . "side" "client") | fromYaml }}
{{- $password := include "revd.rootPassword" . | fromYaml }}
{{- $metadata := dict "root" . "component" "snapshotter" }}
{{- if not $pvc.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- $keep := dict "helm.sh/resource-policy" "keep" }}
  {{- $claim := dict "name" (include "revd.snapshotClaim" .) "annotations" $keep }}
  {{- include "revd.metadata" (merge $claim $metadata) | nindent 2 }}
spec:
  accessModes: [{{ ternary "ReadWriteMany" "ReadWriteOnce" .Values.disasterRecovery.restore }}]
  resources:
    requests: {storage: {{ quote $pvc.size }}}
  {{- with $pvc.storageClassName }}
  storageClassName: {{ ternary "" . (eq . "-") | quote }}
  {{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- $name := include "revd.snapshotJob" . }}
  {{- include "revd.metadata" (merge (dict "name" $name) $metadata) | nindent 2 }}
spec:
  schedule: {{ quote $job.schedule }}
  suspend: {{ eq (int .Values.replicaCount) 0 }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: {{ int $job.historyLimit }}
  jobTemplate:
    spec:
      # A Job that hangs would prevent all later ones.
      activeDeadlineSeconds: {{ int $job.activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            {{- $labels := merge (dict "labels" $job.podLabels) $metadata }}
            {{- include "revd.labels" $labels | nindent 12 }}
          {{- $mesh := dict }}
          {{- if semverCompare ">=1.29.0-0" .Capabilities.KubeVersion.Version }}
          {{- /* A mesh's proxy in an ordinary container would keep the Job from finishing. */}}
          {{- $mesh = dict "sidecar.istio.io/nativeSidecar" "true"
            "config.alpha.linkerd.io/proxy-enable-native-sidecar" "true" }}
          {{- end }}
          {{- with merge dict ($job.podAnnotations | default dict) $mesh }}
          annotations: {{- tpl (toYaml .) $ | nindent 12 }}
          {{- end }}
        spec:
          {{- include "revd.podDefaults" . | nindent 10 }}
          {{- include "revd.securityContext" (list . "podSecurityContext" $job) | nindent 10 }}
          automountServiceAccountToken: false
          {{- with $job.serviceAccountName }}
          serviceAccountName: {{ tpl . $ | quote }}
          serviceAccount: {{ tpl . $ | quote }}
          {{- end }}
          restartPolicy: OnFailure
          {{- with $job.nodeSelector }}
          nodeSelector: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with $job.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          containers:
            - name: snapshotter
              {{- include "revd.containerDefaults" . | nindent 14 }}
              {{- include "revd.securityContext" (list . "containerSecurityContext" $job)
                | nindent 14 }}
              command: [/usr/local/bin/revctl]
              args: [snapshot, save, /snapshots, --keep={{ int $job.snapshotHistoryLimit }}]
              env:
                - name: ETCDCTL_ENDPOINTS
                  value: {{ $tls.scheme }}://{{ include "revd.endpoint" . }}
                {{- if $tls.auto }}
                - {name: ETCDCTL_INSECURE_SKIP_TLS_VERIFY, value: "true"}
                {{- else if $tls.ca }}
                - {name: ETCDCTL_CACERT, value: {{ quote $tls.ca }}}
                {{- else if $tls.secret }}
                - {name: SSL_CERT_DIR, value: {{ quote $tls.caDirectories }}}
                {{- end }}
                {{- if $tls.mutual }}
                - {name: ETCDCTL_CERT, value: {{ quote $tls.cert }}}
                - {name: ETCDCTL_KEY, value: {{ quote $tls.key }}}
                {{- end }}
                {{- if $password }}
                - {name: ETCDCTL_USER, value: root}
                # A file, because a trailing newline is then ignored, as it is by the members.
                - {name: ETCDCTL_PASSWORD_FILE, value: /etc/revd/root/password}
                {{- end }}
              {{- with $job.resources }}
              resources: {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - name: snapshots
                  mountPath: /snapshots
                  {{- with $pvc.subPath }}
                  subPath: {{ quote . }}
                  {{- end }}
                {{- if $tls.secret }}
                - {name: client-tls, mountPath: {{ $tls.directory }}, readOnly: true}
                {{- end }}
                {{- if $password }}
                - {name: root-password, mountPath: /etc/revd/root, readOnly: true}
                {{- end }}
          volumes:
            - name: snapshots
              persistentVolumeClaim: {claimName: {{ include "revd.snapshotClaim" . | quote }}}
            {{- if $tls.secret }}
            - name: client-tls
              secret: {secretName: {{ quote $tls.secret }}}
            {{- end }}
            {{- with $password }}
            - name: root-password
              secret:
                secretName: {{ quote .secret }}
                items: [{key: {{ quote .key }}, path: password}]
            {{- end }}
{{- end }}
