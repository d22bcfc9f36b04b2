{{- with .Values.tls.issuerRef }}
{{- $name := include "kvorum.name" $ }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "kvorum.metadata" (dict "root" $) }}
spec:
  secretName: {{ $name }}-tls
  issuerRef: {{ toJson . }}
  # Members warn from 30 days on.
  renewBefore: 840h
  privateKey: {algorithm: ECDSA, size: 256}
  usages: [digital signature, server auth, client auth]
  # Without a subject, the certificate is no user.
  ipAddresses: [127.0.0.1]
  dnsNames:
    - localhost
    {{- range $.Values.tls.extraNames }}
    - {{ quote . }}
    {{- end }}
    - {{ include "kvorum.domain" $ }}
    - "*.{{ include "kvorum.domain" $ }}"
    {{- range $service := list $name (printf "%s-observers" $name) }}
    - {{ $service }}
    - {{ $service }}.{{ $.Release.Namespace }}
    - {{ $service }}.{{ $.Release.Namespace }}.svc
    - {{ $service }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    {{- end }}
{{- end }}
