{{- if .Values.networkPolicy.enabled }}
{{- $name := include "kvorum.name" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "kvorum.metadata" (dict "root" $) }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvorum.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [port: client, port: peer, port: metrics]
      from:
        - podSelector:
            matchLabels:
              {{- include "kvorum.selector" . | nindent 14 }}
    - ports: [port: client]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- else }}
      from: [podSelector: {matchLabels: {{ dict (printf "%s-client" $name) "true" | toJson }}}]
      {{- end }}
    - ports: [port: metrics]
      {{- with .Values.networkPolicy.monitors }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
