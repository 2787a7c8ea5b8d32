{{- $ports := .Values.containerPorts }}
{{- $service := .Values.service }}
{{- $console := include "revd.console" . | fromYaml }}
{{- $clientName := $service.clientPortNameOverride | default "client" | quote }}
apiVersion: v1
kind: Service
metadata:
  {{- include "revd.metadata" (dict "root" . "suffix" "-headless"
    "labels" (dict "revd/service" "headless") "annotations" ($service.headless).annotations)
    | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "revd.selector" . | nindent 4 }}
  ports:
    - {name: {{ $clientName }}, port: {{ $ports.client }}, targetPort: client}
    - name: {{ $service.peerPortNameOverride | default "peer" | quote }}
      port: {{ $ports.peer }}
      targetPort: peer
      # A service mesh would otherwise detect HTTP, and reject the upgrade to a peer stream.
      appProtocol: tcp
    - name: {{ $service.metricsPortNameOverride | default "metrics" | quote }}
      port: {{ $ports.metrics }}
      targetPort: metrics
    {{- if $console.exposed }}
    # Not in the client Service, because a login is valid only on one member.
    - {name: console, port: {{ $console.port }}, targetPort: console, appProtocol: https}
    {{- end }}
{{- if include "revd.isOn" $service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "revd.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- /* Kubernetes rejects the fields that do not apply to the type. */}}
  {{- $fields := list "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if or (ne $service.type "ClusterIP") $service.externalIPs }}
  {{- $fields = append $fields "externalTrafficPolicy" }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- $fields = concat $fields (list "loadBalancerIP" "loadBalancerClass") }}
  {{- $fields = append $fields "loadBalancerSourceRanges" }}
  {{- end }}
  {{- range $field := $fields }}
  {{- with get $service $field }}
  {{- tpl (dict $field . | toYaml) $ | nindent 2 }}
  {{- end }}
  {{- end }}
  selector: {{- include "revd.selector" . | nindent 4 }}
  ports:
    - name: {{ $clientName }}
      port: {{ include "revd.servicePort" . }}
      targetPort: client
      {{- $nodePort := $service.nodePorts.client | default $service.nodePorts.clientPort }}
      {{- if and (ne $service.type "ClusterIP") $nodePort }}
      nodePort: {{ int $nodePort }}
      {{- end }}
    {{- with $service.extraPorts }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end }}
