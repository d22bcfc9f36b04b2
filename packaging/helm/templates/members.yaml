{{- $name := include "kvorum.name" . -}}
{{- $members := list -}}
{{- range until (int .Values.replicas) -}}
{{- $pod := printf "%s-%d" $name . -}}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "kvorum.scheme" $) $pod (include "kvorum.domain" $)) -}}
{{- end -}}
# A member reads this list when it starts.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-members
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
data:
  initial-cluster: {{ join "," $members }}
