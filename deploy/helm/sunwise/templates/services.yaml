# For clients: whichever pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "sunwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "clients") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "sunwise.nodes" . | nindent 4 }}
  ports:
    - { name: https, port: 7070, targetPort: https }
    {{- if .Values.redis.enabled }}
    - { name: redis, port: 6379, targetPort: redis }
    {{- end }}
---
# DNS names of the pods. It includes pods that are not ready, because a node becomes ready by
# talking to the others.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "sunwise.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "peers") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "sunwise.nodes" . | nindent 4 }}
  ports:
    - { name: https, port: 7070, targetPort: https }
    - { name: peer, port: 7071, targetPort: peer }
