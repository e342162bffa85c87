{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "sunwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "sunwise.labels" (list . "node") | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "sunwise.selector" (list . "peers") | nindent 6 }}
  endpoints:
    - port: https
      path: /metrics
      scheme: https
      interval: {{ .Values.serviceMonitor.interval }}
      tlsConfig:
        serverName: {{ include "sunwise.serverName" . | quote }}
        {{- if not (include "sunwise.lacksAuthority" (list . (include "sunwise.tlsSecret" .))) }}
        ca:
          secret: { name: {{ include "sunwise.tlsSecret" . | quote }}, key: ca.crt }
        {{- end }}
      basicAuth:
        username: { name: {{ include "sunwise.monitorSecret" . | quote }}, key: username }
        password: { name: {{ include "sunwise.monitorSecret" . | quote }}, key: password }
      relabelings:
        # Alerts then name the node, and its series continue when its address changes.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
        - { action: replace, targetLabel: job, replacement: {{ include "sunwise.job" . | quote }} }
{{- end }}
