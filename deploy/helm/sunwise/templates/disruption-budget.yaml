# With three replicas of each key, reads and writes by majority go on without one of them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "sunwise.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "sunwise.nodes" . | nindent 6 }}
