{{/*
Settings that have several sources: our value, Bitnami's name for it, or a global one. A predicate returns "true" or nothing.

`helm upgrade --reuse-values` renders with the defaults of the installed chart. So in all templates, a value that 0.3.0 lacks may be
missing, and must then mean what values.yaml says.
*/}}

{{/* True unless the argument is false: for a switch that is on by default. */}}
{{- define "kvorum.notOff" -}}
{{ if ne (toString .) "false" }}true{{ end }}
{{- end -}}

{{- define "kvorum.replicas" -}}
{{ .Values.replicaCount | default .Values.replicas }}
{{- end -}}

{{- define "kvorum.port" -}}
{{ coalesce (.Values.service.ports).client .Values.service.port 2379 }}
{{- end -}}

{{- define "kvorum.tlsMode" -}}
{{ ternary (.Values.tls.mode | default "require") "disabled" .Values.tls.enabled }}
{{- end -}}

{{/* The scheme of the URLs that members advertise. */}}
{{- define "kvorum.scheme" -}}
{{ ternary "https" "http" (has (include "kvorum.tlsMode" .) (list "prefer" "require")) }}
{{- end -}}

{{/*
The image's `reference`, `pullPolicy` and `pullSecrets`. A string is a complete reference, to which no registry is added.
A packed release has its image in image.json. As a value, --reuse-values would keep it in an upgrade.
*/}}
{{- define "kvorum.image" -}}
{{- $released := .Files.Get "image.json" | default "{}" | fromJson -}}
{{- $reference := .Values.image | default $released | default "" | required "image is needed: `make image IMAGE=...` builds one" -}}
{{- $parts := dict -}}
{{- if kindIs "map" $reference -}}
  {{- $parts = deepCopy $reference -}}
  {{- if not $parts.repository -}}
    {{- $parts = merge $parts (ternary (omit $released "digest") $released (not (empty $parts.tag))) -}}
  {{- end -}}
  {{- $registry := (.Values.global).imageRegistry | default $parts.registry -}}
  {{- $name := list $registry (required "image.repository is needed" $parts.repository) | compact | join "/" -}}
  {{- $reference = list (printf "%s:%s" $name ($parts.tag | default .Chart.AppVersion)) $parts.digest | compact | join "@" -}}
{{- end -}}
{{- $secrets := list -}}
{{- range list .Values.imagePullSecrets $parts.pullSecrets (.Values.global).imagePullSecrets -}}
  {{- range . | default list -}}
    {{- $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) -}}
  {{- end -}}
{{- end -}}
reference: {{ quote $reference }}
pullPolicy: {{ ternary ($parts.pullPolicy | default "IfNotPresent") .Values.imagePullPolicy (eq .Values.imagePullPolicy "IfNotPresent") }}
pullSecrets: {{ uniq $secrets | toJson }}
{{- end -}}

{{/*
The `secret` and `key` of root's password; nothing without authentication. If the chart makes the Secret, also the `value`, and in
`source` the path of the values. With auth.rbac the Secret has Bitnami's name and key, because parents read it.
*/}}
{{- define "kvorum.password" -}}
{{- $auth := .Values.auth -}}
{{- $rbac := $auth.rbac | default dict -}}
{{- $name := include "kvorum.name" . -}}
{{- if $rbac.existingSecret -}}
  {{- dict "secret" $rbac.existingSecret "key" ($rbac.existingSecretPasswordKey | default "etcd-root-password") | toYaml -}}
{{- else if or $rbac.create $rbac.enabled -}}
  {{- dict "secret" $name "key" "etcd-root-password" "value" $rbac.rootPassword "source" "auth.rbac" | toYaml -}}
{{- else if $auth.existingSecret -}}
  {{- dict "secret" $auth.existingSecret "key" $auth.existingSecretKey | toYaml -}}
{{- else if $auth.enabled -}}
  {{- dict "secret" (printf "%s-auth" $name) "key" "root-password" "value" $auth.rootPassword "source" "auth" | toYaml -}}
{{- end -}}
{{- end -}}

{{/* The folders below /etc/kvorum, each with its Secret. */}}
{{- define "kvorum.secrets" -}}
{{- $name := include "kvorum.name" . -}}
autopilot: {{ .Values.autopilot.existingSecret | default (printf "%s-autopilot" $name) | quote }}
{{- with include "kvorum.password" . | fromYaml }}
auth: {{ quote .secret }}
{{- end }}
{{- if .Values.tls.enabled }}
tls: {{ .Values.tls.existingSecret | default (printf "%s-tls" $name) | quote }}
{{- end }}
{{- with .Values.restore.identitySecret }}
restore: {{ quote . }}
{{- end }}
{{- end -}}

{{/* True if the voters may ask the API server. */}}
{{- define "kvorum.hasRole" -}}
{{ if or (include "kvorum.notOff" (.Values.rbac).create) (.Values.rbac).provided }}true{{ end }}
{{- end -}}

{{- define "kvorum.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- $adapt := (((.Values.global).compatibility).openshift).adaptSecurityContext | toString -}}
{{- $isDisabled := not (include "kvorum.notOff" $context.enabled) -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if or .Values.arbitraryIds (eq $adapt "force") (and $isOpenShift (or (eq $adapt "auto") $isDisabled)) -}}
  {{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- else if $isDisabled -}}
  {{- /* Unlike Bitnami's image, ours names no user. */ -}}
  {{- $context = omit $context "fsGroup" -}}
{{- end -}}
{{- omit $context "enabled" | toJson -}}
{{- end -}}
