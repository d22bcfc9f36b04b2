{{/*
The name of the voters' StatefulSet and service: short enough for the label of a StatefulSet's revision, with "-observers".
An alias does not count, because releases of 0.3.0 under an alias must keep their names.
*/}}
{{- define "kvorum.name" -}}
{{- $chart := .Values.nameOverride | default "kvorum" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name)) -}}
{{- if and .Values.nameOverride (gt (len $name) 40) -}}
{{- fail (printf "the name %s has more than 40 characters: shorten the release's name, or set fullnameOverride" $name) -}}
{{- end -}}
{{- $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "kvorum.headlessName" -}}
{{ include "kvorum.name" . }}-{{ (.Values.service.headless).nameSuffix | default "peers" }}
{{- end -}}

{{/* The DNS name of the headless service. Each pod has a name below it. */}}
{{- define "kvorum.domain" -}}
{{ include "kvorum.headlessName" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "kvorum.serviceAccountName" -}}
{{ .Values.serviceAccountName | default (ternary "default" (include "kvorum.name" .) (empty (.Values.serviceAccount).create)) }}
{{- end -}}

{{/* Selects voters and observers. */}}
{{- define "kvorum.selector" -}}
app.kubernetes.io/name: kvorum
app.kubernetes.io/instance: {{ quote .Release.Name }}
kvorum/cluster: {{ include "kvorum.name" . }}
{{- end -}}

{{/* Selects the pods of `component`. */}}
{{- define "kvorum.componentSelector" -}}
{{ include "kvorum.selector" .root }}
app.kubernetes.io/component: {{ .component }}
{{- end -}}

{{/* The metadata of an object. Takes `root`, and optionally `name`, `labels`, `annotations` and `clusterScoped`. */}}
{{- define "kvorum.metadata" -}}
{{- $root := .root -}}
{{- $chart := printf "kvorum-%s" $root.Chart.Version | replace "+" "_" -}}
{{- $helm := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" $chart -}}
{{- $selector := include "kvorum.selector" $root | fromYaml -}}
metadata:
  name: {{ .name | default (include "kvorum.name" $root) | quote }}
  {{- if not .clusterScoped }}
  namespace: {{ quote $root.Release.Namespace }}
  {{- end }}
  labels:
    {{- merge dict (.labels | default dict) $selector $helm ($root.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  {{- with merge dict (.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}

{{/* The components that exist, each with the suffix of its objects' names. */}}
{{- define "kvorum.components" -}}
voter: ""
{{- if .Values.observers }}
observer: "-observers"
{{- end }}
{{- end -}}
