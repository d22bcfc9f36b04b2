{{- /* The volumes outlive the release too. */ -}}
{{- $keep := dict "helm.sh/resource-policy" "keep" -}}
{{- if not .Values.autopilot.existingSecret }}
{{- $name := printf "%s-autopilot" (include "kvorum.name" .) }}
{{- $annotations := merge (dict "kvorum/shared-nodes" (include "kvorum.sharedNodes" .)) $keep }}
{{- $remedy := "set autopilot.existingSecret or autopilot.secret, and sharedNodes=forbid (or allow, with fewer nodes than voters)" }}
---
apiVersion: v1
kind: Secret
{{ include "kvorum.metadata" (dict "root" . "name" $name "annotations" $annotations) }}
data:
  autopilot-secret: {{ include "kvorum.secretData" (dict "root" . "secret" $name "key" "autopilot-secret" "value" .Values.autopilot.secret "remedy" $remedy) }}
{{- end }}
{{- $password := include "kvorum.password" . | fromYaml }}
{{- with $password.source }}
{{- $remedy := printf "set %s.existingSecret or %s.rootPassword" . . }}
---
apiVersion: v1
kind: Secret
{{ include "kvorum.metadata" (dict "root" $ "name" $password.secret "annotations" $keep) }}
data:
  {{ $password.key }}: {{ include "kvorum.secretData" (merge (dict "root" $ "remedy" $remedy) $password) }}
{{- end }}
