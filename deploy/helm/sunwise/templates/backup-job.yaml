{{- if .Values.backup.enabled -}}
{{- $backup := .Values.backup -}}
{{- $claim := $backup.incremental.claimName -}}
{{- $name := printf "%s-backup" (include "sunwise.name" .) -}}
{{- if not (and $backup.upload.image (trim $backup.upload.command)) -}}
{{- fail "backup.enabled needs a place for the backups. Set backup.upload.image and backup.upload.command" -}}
{{- end -}}
{{- if and $claim (not (contains "BACKUP_NAME" $backup.upload.command)) -}}
{{- fail "A restore must find the full backup of an increment. Store each as $BACKUP_NAME in backup.upload.command" -}}
{{- end -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "The name %s of the CronJob has more than 52 characters. Choose a shorter release name" $name) -}}
{{- end -}}
# The image of Sunwise has no tool to upload with, so two containers share a named pipe. The backup
# needs no disk, and neither container gets the secrets of the other. The pod fails if either fails.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "backup") | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # If one container never starts, the other waits at the pipe, and would block all later backups.
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          labels: {{- include "sunwise.podLabels" (list . "backup") | nindent 12 }}
        spec:
          {{- include "sunwise.pod" . | nindent 10 }}
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          # A container that restarted alone would begin in the middle of the stream.
          restartPolicy: Never
          initContainers:
            - name: pipe
              {{- include "sunwise.container" . | nindent 14 }}
              {{- if $claim }}
              # Chooses the kind of backup, and tells both containers by its name. An inventory is
              # called TIME.new until its full backup is stored, and TIME.inventory afterwards.
              command:
                - sh
                - -ec
                - |
                  mkfifo -m 600 "$PIPE"
                  cd "$INVENTORIES"
                  rm -f ./*.new ./*.new.part
                  now=$(date -u +%Y%m%dT%H%M%S)
                  full=$(find . -maxdepth 1 -name '*.inventory' -mmin -{{ mul 60 (int $backup.incremental.fullAfterHours) }} | sort | tail -n 1)
                  if [ -n "$full" ]; then name=$(basename "$full" .inventory).$now.increment; else name=$now.full; fi
                  echo "$name" > "$PIPE.name"
              {{- else }}
              command: [mkfifo, -m, "600", $(PIPE)]
              {{- end }}
              env:
                - { name: PIPE, value: /run/backup/pipe }
                {{- if $claim }}
                - { name: INVENTORIES, value: /var/lib/inventories }
                {{- end }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - { name: pipe, mountPath: /run/backup }
                {{- if $claim }}
                - { name: inventories, mountPath: /var/lib/inventories }
                {{- end }}
          # Each script opens the pipe first. Whatever fails later closes it, and so ends the other one.
          containers:
            - name: backup
              {{- include "sunwise.container" . | nindent 14 }}
              command:
                - sh
                - -ec
                - |
                  exec > "$PIPE"
                  login=$(tr -d '\r\n' < "$SECRETS/admin.txt")
                  export SUNWISE_USER="${login%%:*}" SUNWISE_PASSWORD="${login#*:}"
                  {{- if $claim }}
                  name=$(cat "$PIPE.name")
                  case $name in
                    *.full) exec sunwise backup create - --inventory "$INVENTORIES/${name%%.*}.new" ;;
                    *) exec sunwise backup create - --since "$INVENTORIES/${name%%.*}.inventory" ;;
                  esac
                  {{- else }}
                  exec sunwise backup create -
                  {{- end }}
              env:
                - { name: PIPE, value: /run/backup/pipe }
                {{- if $claim }}
                - { name: INVENTORIES, value: /var/lib/inventories }
                {{- end }}
                - { name: SECRETS, value: /etc/sunwise }
                - { name: SUNWISE_CA, value: /etc/sunwise/ca.crt }
                - name: SUNWISE_ENDPOINT
                  value: {{ $backup.endpoint | default (printf "https://%s:7070" (include "sunwise.serverName" .)) | quote }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - { name: pipe, mountPath: /run/backup }
                - { name: secrets, mountPath: /etc/sunwise, readOnly: true }
                {{- if $claim }}
                - { name: inventories, mountPath: /var/lib/inventories }
                {{- end }}
            - name: upload
              image: {{ quote $backup.upload.image }}
              {{- include "sunwise.unprivileged" . | nindent 14 }}
              command:
                - sh
                - -ec
                - |
                  exec < "$PIPE"
                  if (set -o pipefail) 2> /dev/null; then set -o pipefail; fi
                  {{- if $claim }}
                  BACKUP_NAME=$(cat "$PIPE.name")
                  export BACKUP_NAME
                  (
                  {{- end }}
                  {{- /* Kubernetes would replace $(NAME) and $$ in the script. It turns each $$ back into $. */}}
                  {{- $backup.upload.command | trim | replace "$" "$$" | nindent 18 }}
                  {{- if $claim }}
                  )
                  case $BACKUP_NAME in *.full)
                    cd "$INVENTORIES"
                    mv "${BACKUP_NAME%.full}.new" "${BACKUP_NAME%.full}.inventory"
                    for old in *.inventory; do [ "$old" = "${BACKUP_NAME%.full}.inventory" ] || rm "$old"; done
                  esac
                  {{- end }}
              env:
                - { name: PIPE, value: /run/backup/pipe }
                {{- if $claim }}
                - { name: INVENTORIES, value: /var/lib/inventories }
                {{- end }}
                - { name: HOME, value: /tmp }
              {{- with $backup.upload.secretName }}
              envFrom:
                - secretRef:
                    name: {{ quote . }}
              {{- end }}
              resources: {{- toYaml $backup.upload.resources | nindent 16 }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: pipe, mountPath: /run/backup }
                {{- if $claim }}
                - { name: inventories, mountPath: /var/lib/inventories }
                {{- end }}
          volumes:
            {{- if $claim }}
            - { name: inventories, persistentVolumeClaim: { claimName: {{ quote $claim }} } }
            {{- end }}
            - { name: pipe, emptyDir: {} }
            - { name: tmp, emptyDir: {} }
            - name: secrets
              projected:
                defaultMode: 288
                sources:
                  - secret:
                      name: {{ include "sunwise.tlsSecret" . | quote }}
                      items:
                        - { key: ca.crt, path: ca.crt }
                  - secret:
                      name: {{ include "sunwise.adminSecret" . | quote }}
                      items:
                        - { key: admin.txt, path: admin.txt }
{{- end }}
