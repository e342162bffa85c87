{{/*
Fails an upgrade that would stop a ready pod while another is down. Takes the root context, the
checksum of the new pods, and their image.

Kubernetes replaces the pods from the last to the first. With the policy Parallel, it waits only for
pods that it has already passed. Say pod 0 is down: it then stops pod 2 too, and one of three is
left. But if pod 2 is down, it replaces that pod first, and waits until it is ready.

`helm template` looks up nothing, so it finds no ready pod.
*/}}
{{- define "sunwise.checkUpgrade" -}}
{{- $root := index . 0 -}}
{{- $checksum := index . 1 -}}
{{- $release := $root.Release -}}
{{- if and $release.IsUpgrade (ne (int $root.Values.forceRevision) (int $release.Revision)) -}}
  {{- $name := include "sunwise.name" $root -}}
  {{- $replicas := int $root.Values.replicas -}}
  {{- $set := lookup "apps/v1" "StatefulSet" $release.Namespace $name -}}
  {{- /* `kubectl set image` leaves the checksum as it is, and the upgrade would revert that change. */ -}}
  {{- $isImageNew := false -}}
  {{- range dig "spec" "template" "spec" "containers" list $set -}}
    {{- if eq .name "sunwise" }}{{ $isImageNew = ne .image (index $ 2) }}{{ end -}}
  {{- end -}}
  {{- $isNew := or $isImageNew (ne $checksum (dig "spec" "template" "metadata" "annotations" "checksum/pod" "" $set)) -}}
  {{- $rolls := and $isNew (ne "OnDelete" (dig "spec" "updateStrategy" "type" "" $set)) -}}
  {{- $down := list -}}
  {{- $stopped := "" -}}
  {{- range $ordinal := until (int (max $replicas (dig "spec" "replicas" 0 $set))) -}}
    {{- $podName := printf "%s-%d" $name $ordinal -}}
    {{- $pod := lookup "v1" "Pod" $release.Namespace $podName -}}
    {{- $isReady := false -}}
    {{- range dig "status" "conditions" list $pod -}}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = not $pod.metadata.deletionTimestamp }}{{ end -}}
    {{- end -}}
    {{- $isKept := lt $ordinal $replicas -}}
    {{- $isOld := or $isImageNew (ne $checksum (dig "metadata" "annotations" "checksum/pod" "" $pod)) -}}
    {{- if and $isReady $down (or (not $isKept) (and $rolls $isOld)) -}}
      {{- $stopped = printf "stop %s while %s %s not ready" $podName (join " and " $down) (ternary "is" "are" (eq 1 (len $down))) -}}
    {{- else if and $isKept (not $isReady) -}}
      {{- /* A pod that the upgrade removes is not missed: its node may have left the cluster. */ -}}
      {{- $down = append $down $podName -}}
    {{- end -}}
  {{- end -}}
  {{- with $stopped -}}
    {{- fail (printf "This upgrade would %s, so keys could lose their quorum. Wait until all pods are ready. If only this upgrade can repair a pod, see \"Upgrade while a pod is down\" in docs/operations/kubernetes.md. To upgrade anyway, add --set forceRevision=%d" . (int $release.Revision)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
