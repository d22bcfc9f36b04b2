{{/*
APISIX calls this helper of Bitnami's library on its subchart, for the name of the Secret with root's password.

All charts of a release share one set of helpers, and the definition with the fewest folders in its path wins. This file lies so
deep that it yields to the library, if another chart brings that along.
*/}}
{{- define "common.names.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 63 | trimSuffix "-" -}}
{{- end -}}
