{{/* The flags of all members. */}}
{{- define "kvorum.flags" -}}
{{- $scheme := include "kvorum.scheme" . -}}
{{- $domain := include "kvorum.domain" . -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/kvorum/data
- --listen-client-urls={{ $scheme }}://0.0.0.0:2379
- --advertise-client-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2379
- --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
- --initial-advertise-peer-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2380
- --listen-metrics-urls=http://0.0.0.0:2381
- --initial-cluster=$(INITIAL_CLUSTER)
- --initial-cluster-token={{ $domain }}
- --autopilot
- --autopilot-secret-file=/etc/kvorum/autopilot/autopilot-secret
# The most that `replicas` may be: every pod gets a vote.
- --autopilot-voters=7
- --autopilot-remove-after={{ int .Values.removeAfterSeconds }}s
- --compact-near-quota
- --auto-disarm
{{- if .Values.auth.enabled }}
- --root-password-file=/etc/kvorum/auth/{{ ternary "root-password" .Values.auth.existingSecretKey (empty .Values.auth.existingSecret) }}
{{- end }}
{{- if .Values.tls.enabled }}
- --cert-file=/etc/kvorum/tls/tls.crt
- --key-file=/etc/kvorum/tls/tls.key
- --peer-cert-file=/etc/kvorum/tls/tls.crt
- --peer-key-file=/etc/kvorum/tls/tls.key
- --peer-trusted-ca-file=/etc/kvorum/tls/ca.crt
# A peer is known by this name, which no client has. The reverse name of a new pod comes too late.
- --peer-cert-allowed-hostname={{ $domain }}
- --peer-skip-client-san-verification
{{- if .Values.tls.clientAuth }}
- --trusted-ca-file=/etc/kvorum/tls/ca.crt
- --client-cert-auth
{{- end }}
{{- end }}
{{- with .Values.backup.url }}
- {{ printf "--backup-url=%s" . | quote }}
{{- end }}
{{- with .Values.backup.recipients }}
- {{ printf "--backup-recipients=%s" (join "," .) | quote }}
{{- end }}
{{- if .Values.backup.instanceCredentials }}
- --backup-instance-credentials
{{- end }}
{{- with .Values.restore.from }}
- {{ printf "--restore-from=%s" . | quote }}
{{- end }}
{{- if .Values.restore.allowEmptyStart }}
- --allow-empty-start
{{- end }}
{{- if .Values.restore.identitySecret }}
- --backup-identity=/etc/kvorum/restore/identity
{{- end }}
{{- end -}}
