{{- define "sunwise.setup" -}}
{{- $pods := list -}}
{{- range until (int .Values.replicas) -}}
{{- $pods = append $pods (printf "%s-%d.%s:7070" (include "sunwise.name" $) . (include "sunwise.domain" $)) -}}
{{- end -}}
metadata:
  labels: {{- include "sunwise.podLabels" (list . "setup") | nindent 4 }}
spec:
  {{- include "sunwise.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: setup
      {{- include "sunwise.container" . | nindent 6 }}
      command:
        - node
        - --input-type=module-typescript
        - --eval
        - | {{- .Files.Get "files/setup.ts" | trim | nindent 10 }}
      env:
        - name: PODS
          value: {{ join "," $pods }}
        - name: SERVER_NAME
          value: {{ include "sunwise.serverName" . | quote }}
        - name: SECRETS
          value: /etc/sunwise
        {{- with .Values.join }}
        - name: JOIN
          value: {{ join "," . | quote }}
        {{- end }}
        {{- with .Values.healAfter }}
        - name: HEAL_AFTER
          value: {{ quote . }}
        {{- end }}
      resources:
        requests: { cpu: 100m, memory: 192Mi }
        limits: { memory: 192Mi }
      volumeMounts:
        - { name: secrets, mountPath: /etc/sunwise, readOnly: true }
  volumes:
    - name: secrets
      projected:
        defaultMode: 288
        sources:
          - secret:
              name: {{ include "sunwise.tlsSecret" . | quote }}
              # The secret of an ACME issuer has no ca.crt.
              optional: true
              items:
                - { key: ca.crt, path: ca.crt }
                - { key: tls.crt, path: tls.crt }
          - secret:
              name: {{ include "sunwise.adminSecret" . | quote }}
              items:
                - { key: admin.txt, path: admin.txt }
          {{- if .Values.serviceMonitor.enabled }}
          - secret:
              name: {{ include "sunwise.monitorSecret" . | quote }}
              items:
                - { key: username, path: monitor-user }
                - { key: password, path: monitor-password }
          {{- end }}
{{- end -}}
{{- $template := include "sunwise.setup" . -}}
# Not a hook: `helm install --wait` runs hooks only when the pods are ready, and they need this job.
apiVersion: batch/v1
kind: Job
metadata:
  # The pods of a job cannot be changed, so other pods get another job.
  name: {{ include "sunwise.name" . }}-setup-{{ sha256sum $template | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "setup") | nindent 4 }}
spec:
  template: {{- $template | nindent 4 }}
