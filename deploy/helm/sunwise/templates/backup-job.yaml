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
              command: [mkfifo, -m, "600", $(PIPE)]
              env:
                - { name: PIPE, value: /run/backup/pipe }
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - { name: pipe, mountPath: /run/backup }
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
                  # The secret of an ACME issuer has no ca.crt, because the public authorities vouch for it.
                  if [ -s "$SECRETS/ca.crt" ]; then export SUNWISE_CA="$SECRETS/ca.crt"; fi
                  {{- if $claim }}
                  # An inventory is called TIME.new until its full backup is stored, and then TIME.inventory.
                  cd "$INVENTORIES"
                  for file in *.new *.new.part; do
                    if [ -e "$file" ]; then rm "$file"; echo "removed $file, which a failed job has left" >&2; fi
                  done
                  last=$(find . -maxdepth 1 -name '*.inventory' | sort | tail -n 1)
                  # Check it before a full backup too, which would hide that the store was replaced.
                  if [ -n "$last" ] && ! problem=$(sunwise backup check-inventory "$last" 2>&1); then
                    echo "$problem" >&2
                    case $problem in *INVENTORY_UNUSABLE*) last= ;; *) exit 1 ;; esac
                    echo "warning: making a full backup, because the inventory is unusable" >&2
                  fi
                  # The first line in the pipe is the name of the backup.
                  now=$(date -u +%Y%m%dT%H%M%S)
                  if [ -n "$last" ] && [ -n "$(find "$last" -mmin -{{ mul 60 (int $backup.incremental.fullAfterHours) }})" ]; then
                    echo "$(basename "$last" .inventory).$now.increment"
                    exec sunwise backup create - --since "$last"
                  fi
                  echo "$now.full"
                  exec sunwise backup create - --inventory "$now.new"
                  {{- else }}
                  exec sunwise backup create -
                  {{- end }}
              env:
                - { name: PIPE, value: /run/backup/pipe }
                {{- if $claim }}
                - { name: INVENTORIES, value: /var/lib/inventories }
                {{- end }}
                - { name: SECRETS, value: /etc/sunwise }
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
                  read -r BACKUP_NAME || { echo "nothing was uploaded: see the log of the container backup" >&2; exit 1; }
                  export BACKUP_NAME
                  (
                  {{- end }}
                  {{- /* Kubernetes would replace $(NAME) and $$ in the script. It turns each $$ back into $. */}}
                  {{- $backup.upload.command | trim | replace "$" "$$" | nindent 18 }}
                  {{- if $claim }}
                  )
                  case $BACKUP_NAME in *.full)
                    cd "$INVENTORIES"
                    # This fails if the backup is incomplete, because only a complete one leaves that file.
                    mv "${BACKUP_NAME%.full}.new" "${BACKUP_NAME%.full}.inventory"
                    for old in *.inventory; do
                      [ "$old" = "${BACKUP_NAME%.full}.inventory" ] || { rm "$old"; echo "removed $old, because $BACKUP_NAME is stored" >&2; }
                    done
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
                      optional: true
                      items:
                        - { key: ca.crt, path: ca.crt }
                  - secret:
                      name: {{ include "sunwise.adminSecret" . | quote }}
                      items:
                        - { key: admin.txt, path: admin.txt }
{{- end }}
