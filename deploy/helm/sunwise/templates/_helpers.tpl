{{/* The name of the objects. Its length leaves space for suffixes within 63 characters. */}}
{{- define "sunwise.name" -}}
{{- $name := ternary .Release.Name (printf "%s-sunwise" .Release.Name) (contains "sunwise" .Release.Name) -}}
{{- if gt (len $name) 47 -}}
{{- fail (printf "The name %s has more than 47 characters. Choose a shorter release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Takes the root context and a component. */}}
{{- define "sunwise.selector" -}}
app.kubernetes.io/name: sunwise
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "sunwise.nodes" -}}
{{ include "sunwise.selector" (list . "node") }}
{{- end -}}

{{- define "sunwise.labels" -}}
{{ include "sunwise.selector" . }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end -}}

{{/* Takes the root context and a component. The selector wins, because services depend on it. */}}
{{- define "sunwise.podLabels" -}}
{{ merge (include "sunwise.selector" . | fromYaml) (first .).Values.podLabels | toYaml }}
{{- end -}}

{{/* Takes a name and a value of `env`. Without toJson, 800000000 from a file would become 8e+08. */}}
{{- define "sunwise.variable" -}}
{{- $value := last . -}}
- name: {{ first . | quote }}
  {{- if kindIs "map" $value }}
  valueFrom: {{ toJson $value.valueFrom }}
  {{- else }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
{{- end -}}

{{/* The DNS name of a pod is its name, a dot, and this domain. */}}
{{- define "sunwise.domain" -}}
{{ include "sunwise.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The label `job` of the metrics. */}}
{{- define "sunwise.job" -}}
{{ .Release.Namespace }}/{{ include "sunwise.name" . }}
{{- end -}}

{{- define "sunwise.serverName" -}}
{{ .Values.tls.serverName | default (printf "%s.%s.svc" (include "sunwise.name" .) .Release.Namespace) }}
{{- end -}}

{{- define "sunwise.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "sunwise.name" .)) }}
{{- end -}}

{{/*
Takes the root context and the name of a secret. Returns "true" if the secret has a certificate but
no ca.crt, as that of an ACME issuer does.
*/}}
{{- define "sunwise.lacksAuthority" -}}
{{- with lookup "v1" "Secret" (first .).Release.Namespace (last .) -}}
{{- if and (dig "data" "tls.crt" "" .) (not (dig "data" "ca.crt" "" .)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "sunwise.adminSecret" -}}
{{ .Values.admin.secretName | default (printf "%s-admin" (include "sunwise.name" .)) }}
{{- end -}}

{{- define "sunwise.monitorSecret" -}}
{{ .Values.serviceMonitor.secretName | default (printf "%s-monitor" (include "sunwise.name" .)) }}
{{- end -}}

{{/*
The node computes its memory budget from the container's limit. A limit that no member accepts is
refused here, because its pods would only fail after the installation.
*/}}
{{- define "sunwise.memory" -}}
{{- $limit := .Values.resources.limits.memory -}}
{{- $mebibytes := mul (regexFind "^[0-9]+" $limit) (ternary 1024 1 (hasSuffix "Gi" $limit)) -}}
{{- if lt $mebibytes 541 -}}
{{- fail (printf "resources.limits.memory is %s. A node needs at least 541Mi" $limit) -}}
{{- end -}}
max
{{- end -}}

{{/* The fields that the pods of the nodes and of the jobs share. */}}
{{- define "sunwise.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "sunwise.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "sunwise.unprivileged" . }}
{{- end -}}

{{- define "sunwise.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}
