{{- /* The variables that the chart sets for a node. */ -}}
{{- define "sunwise.variables" -}}
{{- $name := include "sunwise.name" . }}
{{- $peerDomain := .Values.peerDomain | default (include "sunwise.domain" .) }}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
# Pods of two sites may have the same name. Their nodes must not, or one would replace the other.
- name: SUNWISE_NAME
  value: {{ with .Values.site }}{{ . }}-{{ end }}$(POD_NAME)
{{- with .Values.site }}
- name: SUNWISE_SITE
  value: {{ quote . }}
{{- end }}
{{- if .Values.zones.enabled }}
# Kubernetes 1.35 and later copies this label from the machine to the pod, by default.
# Without it the zone is empty.
- name: SUNWISE_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
# A StatefulSet runs one pod of each name. If that pod has lost its volume, it takes the
# place of the member that it was.
- name: SUNWISE_REPLACES
  value: $(SUNWISE_NAME)
- name: SUNWISE_PEER
  value: 0.0.0.0:7071
- name: SUNWISE_ADVERTISE
  value: $(POD_NAME).{{ $peerDomain }}:7071
# Always the first three pods, so that a change of `replicas` restarts no pod.
- name: SUNWISE_JOIN
  value: {{ $name }}-0.{{ $peerDomain }}:7071,{{ $name }}-1.{{ $peerDomain }}:7071,{{ $name }}-2.{{ $peerDomain }}:7071{{ range .Values.join }},{{ . }}{{ end }}
- name: SUNWISE_TLS_CERT
  value: /etc/sunwise/tls/tls.crt
- name: SUNWISE_TLS_KEY
  value: /etc/sunwise/tls/tls.key
- name: SUNWISE_PEER_CERT
  value: /etc/sunwise/peer/tls.crt
- name: SUNWISE_PEER_KEY
  value: /etc/sunwise/peer/tls.key
- name: SUNWISE_PEER_CA
  value: /etc/sunwise/peer/ca.crt
- name: SUNWISE_ADMIN_FILE
  value: /etc/sunwise/admin/admin.txt
- name: SUNWISE_MEMORY
  value: {{ include "sunwise.memory" . }}
- name: SUNWISE_SHARDS
  value: {{ quote .Values.shards }}
- name: SUNWISE_DRAIN_TIMEOUT
  value: 20s
{{- if .Values.redis.enabled }}
- name: SUNWISE_REDIS
  value: 0.0.0.0:6379
{{- end }}
{{- end }}
{{- /* The pod of a node, indented for its place below. */}}
{{- define "sunwise.nodeSpec" }}
      {{- include "sunwise.pod" . | nindent 6 }}
      # Longer than preStop plus SUNWISE_DRAIN_TIMEOUT: after the drain, the node writes to disk.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "sunwise.nodes" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "sunwise.nodes" . | nindent 20 }}
          {{- end }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- include "sunwise.nodes" . | nindent 14 }}
      {{- end }}
      containers:
        - name: sunwise
          {{- include "sunwise.container" . | nindent 10 }}
          env:
            {{- /* A replaced variable keeps its place, because $(NAME) sees only earlier variables. */}}
            {{- $others := .Values.env }}
            {{- range include "sunwise.variables" . | fromYamlArray }}
            {{- if kindIs "invalid" (index $others .name) }}
            {{- list . | toYaml | nindent 12 }}
            {{- else }}
            {{- include "sunwise.variable" (list .name (index $others .name)) | nindent 12 }}
            {{- end }}
            {{- $others = omit $others .name }}
            {{- end }}
            {{- range $variable, $value := $others }}
            {{- include "sunwise.variable" (list $variable $value) | nindent 12 }}
            {{- end }}
          ports:
            - name: https
              containerPort: 7070
            - name: peer
              containerPort: 7071
            {{- if .Values.redis.enabled }}
            - name: redis
              containerPort: 6379
            {{- end }}
          # The node serves HTTP only after it has read its logs. This probe allows 15 minutes.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 450
          # A node that waits for a cluster is live, but not ready. This probe allows two minutes,
          # so that it outlasts a file system that is frozen for a snapshot.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          # Not /readyz/quorum: the service would have no pod while no node has a quorum.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /readyz }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Waits until the service sends no more requests: a draining node refuses them.
            preStop:
              exec:
                command: [sleep, "5"]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          # Without subPath, so that a renewed certificate reaches the running node.
          volumeMounts:
            - { name: data, mountPath: /var/lib/sunwise }
            - { name: tls, mountPath: /etc/sunwise/tls, readOnly: true }
            - { name: peer, mountPath: /etc/sunwise/peer, readOnly: true }
            - { name: admin, mountPath: /etc/sunwise/admin, readOnly: true }
      # 288 is the mode 0440.
      volumes:
        - name: tls
          secret:
            secretName: {{ include "sunwise.tlsSecret" . | quote }}
            defaultMode: 288
        - name: peer
          secret:
            secretName: {{ .Values.tls.peerSecretName | default (include "sunwise.tlsSecret" .) | quote }}
            defaultMode: 288
        - name: admin
          secret:
            secretName: {{ include "sunwise.adminSecret" . | quote }}
            defaultMode: 288
{{- end }}
{{- $name := include "sunwise.name" . }}
{{- if and .Values.join (not .Values.site) }}
{{- fail "join is for a release in another site. Set site, too" }}
{{- end }}
{{- $peerSecret := .Values.tls.peerSecretName | default (include "sunwise.tlsSecret" .) }}
{{- if and (not (hasKey .Values.env "SUNWISE_PEER_CA")) (include "sunwise.lacksAuthority" (list . $peerSecret)) }}
{{- fail (printf "The secret %s has no ca.crt, which the nodes need among themselves. Put a certificate from `sunwise cert` into another secret, and name it in tls.peerSecretName" $peerSecret) }}
{{- end }}
{{- if gt (add (len .Values.site) (len $name)) 59 }}
{{- fail (printf "The site %s and the name %s have more than 59 characters together. Choose shorter ones" .Values.site $name) }}
{{- end }}
{{- /* The checksum tells a later upgrade whether it restarts a pod. It ignores comments and layout. */}}
{{- $spec := include "sunwise.nodeSpec" . }}
{{- $checksum := list (fromYaml $spec) (include "sunwise.podLabels" (list . "node")) (.Values.podAnnotations | default dict) | toJson | sha256sum }}
{{- include "sunwise.checkUpgrade" (list . $checksum (include "sunwise.container" . | fromYaml).image) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "sunwise.labels" (list . "node") | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # Starts all pods at once, since no pod gets ready alone. Updates go one by one: see _upgrade.tpl.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels: {{- include "sunwise.nodes" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "sunwise.podLabels" (list . "node") | nindent 8 }}
      annotations: {{- merge (dict "checksum/pod" $checksum) (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec: {{- $spec }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
