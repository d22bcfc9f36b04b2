{{- $name := include "kvorum.name" . -}}
{{- $members := list -}}
{{- range until (include "kvorum.replicas" . | int) -}}
{{- $pod := printf "%s-%d" $name . -}}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "kvorum.scheme" $) $pod (include "kvorum.domain" $)) -}}
{{- end -}}
{{- $annotations := dict "kvorum/shared-nodes" (include "kvorum.sharedNodes" .) -}}
# A member reads this list when it starts.
apiVersion: v1
kind: ConfigMap
{{ include "kvorum.metadata" (dict "root" $ "name" (printf "%s-members" $name) "annotations" $annotations) }}
data:
  initial-cluster: {{ join "," $members }}
