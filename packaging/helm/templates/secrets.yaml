{{- $name := include "kvorum.name" . -}}
{{- $secrets := dict -}}
{{- if not .Values.autopilot.existingSecret -}}
{{- $_ := set $secrets "autopilot" (dict "key" "autopilot-secret" "value" "") -}}
{{- end -}}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) -}}
{{- $_ := set $secrets "auth" (dict "key" "root-password" "value" .Values.auth.rootPassword) -}}
{{- end -}}
{{- range $suffix, $secret := $secrets }}
{{- $kept := lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $suffix) | dig "data" $secret.key "" | b64dec }}
{{- if and $kept $secret.value (ne $kept $secret.value) }}
{{- fail (printf "auth.rootPassword counts only at first: run `kvorumctl user passwd root`, and edit the Secret %s-auth" $name) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $suffix }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
  annotations:
    # The volumes outlive the release too.
    helm.sh/resource-policy: keep
data:
  {{ $secret.key }}: {{ coalesce $kept $secret.value (randAlphaNum 32) | b64enc | quote }}
{{- end }}
