{{/* Settings that depend on what is installed. `lookup` finds nothing under `helm template`, which Argo CD runs. */}}

{{/* True if `lookup` works. A list is an object even if it is empty or its namespace is missing, and Helm itself lists Secrets. */}}
{{- define "kvorum.canLookUp" -}}
{{ if lookup "v1" "Secret" .Release.Namespace "" }}true{{ end }}
{{- end -}}

{{/*
True if nothing tells this release from one of 0.3.0, which must keep its placement and its volumes. That chart needed
autopilot.existingSecret to render without `lookup`, and had neither sharedNodes nor nameOverride.
*/}}
{{- define "kvorum.isPresumedOld" -}}
{{- if and .Values.autopilot.existingSecret (eq (.Values.sharedNodes | default "auto") "auto") (not .Values.nameOverride) -}}
  {{- if not (include "kvorum.canLookUp" .) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Resolves sharedNodes to "allow" or "forbid". The ConfigMap records the result, and so does the autopilot's Secret, which outlives
the release. One without the record is of 0.3.0. Volumes of unknown origin may be tied to the same node.
*/}}
{{- define "kvorum.sharedNodes" -}}
{{- $name := include "kvorum.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if has .Values.sharedNodes (list "allow" "forbid") -}}
  {{- .Values.sharedNodes -}}
{{- else if .Values.podAntiAffinityPreset -}}
  {{- ternary "forbid" "allow" (eq .Values.podAntiAffinityPreset "hard") -}}
{{- else -}}
  {{- $earlier := lookup "v1" "ConfigMap" $namespace (printf "%s-members" $name) -}}
  {{- if not $earlier -}}
    {{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-1" $name) -}}
      {{- $earlier = lookup "v1" "Secret" $namespace (printf "%s-autopilot" $name) | default . -}}
    {{- end -}}
  {{- end -}}
  {{- if $earlier -}}
    {{- dig "metadata" "annotations" "kvorum/shared-nodes" "allow" $earlier -}}
  {{- else -}}
    {{- ternary "forbid" "allow" (empty (include "kvorum.isPresumedOld" .)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
The `size` and `storageClass` of the volumes in JSON, or an empty object without volumes. A StatefulSet's class cannot be changed,
so a global one counts only for a StatefulSet that has had it from the start: 0.3.0 ignored it.
*/}}
{{- define "kvorum.persistence" -}}
{{- $class := .Values.persistence.storageClass | default "" -}}
{{- $global := (.Values.global).storageClass | default (.Values.global).defaultStorageClass -}}
{{- if and $global (not $class) (not (include "kvorum.isPresumedOld" .)) -}}
  {{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.name" .) -}}
  {{- if or (not $installed) (dig "metadata" "annotations" "kvorum/persistence" "{}" $installed | fromJson).storageClass -}}
    {{- $class = $global -}}
  {{- end -}}
{{- end -}}
{{- if include "kvorum.notOff" .Values.persistence.enabled -}}
  {{- dict "size" .Values.persistence.size "storageClass" $class | toJson -}}
{{- else -}}
  {}
{{- end -}}
{{- end -}}

{{/*
The base64 content of `key` in `secret`: `value`, or the installed one, or a random one. Without `lookup` each render would draw
another, so it fails with `remedy`.
*/}}
{{- define "kvorum.secretData" -}}
{{- $data := .value | default "" | b64enc | default (lookup "v1" "Secret" .root.Release.Namespace .secret | dig "data" .key "") -}}
{{- if not $data -}}
  {{- if not (include "kvorum.canLookUp" .root) -}}
    {{- fail (printf "without access to the cluster, each render would change the Secret %s: %s" .secret .remedy) -}}
  {{- end -}}
  {{- $data = randAlphaNum 32 | b64enc -}}
{{- end -}}
{{- quote $data -}}
{{- end -}}
