{{- $name := include "revd.fullname" . }}
{{- range $side := list "client" "peer" }}
{{- $values := (get $.Values.auth $side).certManager }}
{{- if $values.enabled }}
{{- $prefix := printf "%s-%s" $name $side }}
{{- if not $values.issuerRef }}
{{- /* Each port has its own CA, so that a client's certificate does not open the peer port. */}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "revd.metadata" (dict "root" $ "name" (print $prefix "-self-signed")) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "revd.metadata" (dict "root" $ "name" (print $prefix "-ca")) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $prefix }}-ca
  secretName: {{ $prefix }}-ca
  duration: 87600h
  # With the same key, a renewed CA still verifies the certificates that it has issued.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $prefix }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "revd.metadata" (dict "root" $ "name" (print $prefix "-ca")) | nindent 2 }}
spec:
  ca: {secretName: {{ $prefix }}-ca}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "revd.metadata" (dict "root" $ "name" (print $prefix "-tls")) | nindent 2 }}
spec:
  secretName: {{ $prefix }}-tls
  commonName: {{ $prefix }}
  duration: 2160h
  # Earlier than the alert RevdCertificateExpiring, which fires at 30 days.
  renewBefore: 1080h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ include "revd.podDomain" $ }}"
    {{- if eq $side "client" }}
    - {{ include "revd.serviceHost" $ }}
    - {{ $name }}.{{ include "revd.namespace" $ }}.svc
    - {{ $name }}.{{ include "revd.namespace" $ }}
    - {{ quote $name }}
    - localhost
    {{- end }}
    {{- range $values.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  issuerRef:
    {{- $own := dict "kind" "Issuer" "name" (print $prefix "-ca") }}
    {{- $values.issuerRef | default $own | toYaml | nindent 4 }}
{{- end }}
{{- end }}
