{{- $ports := .Values.containerPorts }}
{{- $service := .Values.service }}
apiVersion: v1
kind: Service
metadata:
  {{- $labels := dict "revd/service" "headless" }}
  {{- include "revd.metadata" (dict "root" . "suffix" "-headless" "labels" $labels) | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "revd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: {{ $ports.client }}, targetPort: client}
    - {name: peer, port: {{ $ports.peer }}, targetPort: peer}
    - {name: metrics, port: {{ $ports.metrics }}, targetPort: metrics}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "revd.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  selector: {{- include "revd.selector" . | nindent 4 }}
  ports:
    - name: client
      port: {{ include "revd.servicePort" . }}
      targetPort: client
      {{- if and (ne $service.type "ClusterIP") $service.nodePorts.client }}
      nodePort: {{ int $service.nodePorts.client }}
      {{- end }}
