{{- if .Values.prometheusRule.enabled -}}
{{- if not .Values.serviceMonitor.enabled -}}
{{- fail "prometheusRule.enabled needs the metrics of the service monitor. Set serviceMonitor.enabled, too" -}}
{{- end -}}
{{- $name := include "sunwise.name" . -}}
{{- $job := printf "${1}{job=%q}" (include "sunwise.job" .) -}}
{{- $cronJob := printf "namespace=%q, cronjob=\"%s-backup\"" .Release.Namespace $name -}}
{{- $overdue := printf "> %d * 3600" (int .Values.prometheusRule.backupOverdueHours) -}}
{{- $spec := .Files.Get "files/alerts.yaml" | fromYaml -}}
{{- /* Each query selects only this release. Otherwise two releases would raise every alert twice. */ -}}
{{- range (first $spec.groups).rules -}}
{{- $expr := .expr | replace `{job="sunwise"}` "" | replace "> 30 * 3600" $overdue -}}
{{- $expr = regexReplaceAll `\b(up|(?:sunwise|process)_\w+)\b` $expr $job | replace "}{" ", " -}}
{{- $_ := set . "expr" (replace `cronjob=~".*sunwise.*-backup"` $cronJob $expr) -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "sunwise.labels" (list . "node") | fromYaml) .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
