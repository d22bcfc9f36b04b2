{{/* Short enough for the label of a StatefulSet's revision, with "-observers". */}}
{{- define "kvorum.name" -}}
{{- $name := ternary .Release.Name (printf "%s-kvorum" .Release.Name) (contains "kvorum" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* The DNS name of the peers' service. Each pod has a name below it. */}}
{{- define "kvorum.domain" -}}
{{ include "kvorum.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "kvorum.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end -}}

{{/* Selects voters and observers. */}}
{{- define "kvorum.selector" -}}
app.kubernetes.io/name: kvorum
app.kubernetes.io/instance: {{ quote .Release.Name }}
kvorum/cluster: {{ include "kvorum.name" . }}
{{- end -}}

{{- define "kvorum.labels" -}}
{{ include "kvorum.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The components that exist, each with the suffix of its objects' names. */}}
{{- define "kvorum.components" -}}
voter: ""
{{- if .Values.observers }}
observer: "-observers"
{{- end }}
{{- end -}}
