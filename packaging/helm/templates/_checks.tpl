{{/* Refuses values that contradict each other. */}}
{{- define "kvorum.checkValues" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" (include "kvorum.name" .)) -}}
{{- fail "the release's name is no name of a service: set fullnameOverride" -}}
{{- end -}}
{{- with .Values -}}
{{- if and .tls.issuerRef (not .tls.issuerRef.name) -}}
{{- fail "tls.issuerRef needs a name" -}}
{{- end -}}
{{- if and .auth.rootPassword .auth.existingSecret -}}
{{- fail "set either auth.rootPassword or auth.existingSecret" -}}
{{- end -}}
{{- if and (hasPrefix "file:" .backup.url) (not .extraVolumeMounts) -}}
{{- fail "a backup.url with file:// needs a shared volume in extraVolumes and extraVolumeMounts" -}}
{{- end -}}
{{- if and .tls.enabled (eq (empty .tls.existingSecret) (empty .tls.issuerRef)) -}}
{{- fail "tls.enabled needs either tls.existingSecret or tls.issuerRef" -}}
{{- end -}}
{{- if and (not .tls.enabled) (or .tls.existingSecret .tls.issuerRef .tls.clientAuth) -}}
{{- fail "the values of tls need tls.enabled=true" -}}
{{- end -}}
{{- if and (not .auth.enabled) (or .auth.rootPassword .auth.existingSecret) -}}
{{- fail "the values of auth need auth.enabled=true" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Refuses an upgrade that could cost the quorum, and returns the annotations by which the next one is checked. After a shrink the
members that are gone count for the quorum until the autopilot has removed them. A change of leader restarts that wait.
*/}}
{{- define "kvorum.checkUpgrade" -}}
{{- $checksum := include "kvorum.pod" (dict "root" . "component" "voter") | sha256sum -}}
{{- $scheme := include "kvorum.scheme" . -}}
kvorum/pod-template: {{ quote $checksum }}
kvorum/scheme: {{ $scheme }}
kvorum/persistence: {{ toJson .Values.persistence | quote }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.name" .) -}}
{{- $before := .metadata.annotations | default dict -}}
{{- $from := int .spec.replicas -}}
{{- $to := int $.Values.replicas -}}
{{- $now := now | unixEpoch | int64 -}}
{{- $wait := sub (get $before "kvorum/shrinks-until" | default 0 | int64) $now -}}
{{- if ne (get $before "kvorum/scheme") $scheme -}}
{{- fail "tls.enabled cannot be changed: install a second release, and move the data by a backup" -}}
{{- end -}}
{{- if ne (get $before "kvorum/persistence") (toJson $.Values.persistence) -}}
{{- fail "a StatefulSet's volumes cannot be changed: enlarge the claims, run `kubectl delete statefulset --cascade=orphan`, and upgrade again" -}}
{{- end -}}
{{- if and (ge $from 3) (ne $from $to) -}}
{{- if le (mul 2 (min $from $to)) (max $from $to) -}}
{{- fail (printf "replicas cannot go from %d to %d at once: go by way of 5" $from $to) -}}
{{- end -}}
{{- if ne (get $before "kvorum/pod-template") $checksum -}}
{{- fail "replicas must change in an upgrade of its own: this one also restarts the pods" -}}
{{- end -}}
{{- end -}}
{{- if and (gt $wait 0) (le $to $from) -}}
{{- fail (printf "the cluster still shrinks: try again in %d s" $wait) -}}
{{- end -}}
{{- if lt $to $from }}
kvorum/shrinks-until: {{ add $now (mul 2 $.Values.removeAfterSeconds) | quote }}
{{- end -}}
{{- end -}}
{{- end -}}
