{{/* The flags of all members. */}}
{{- define "kvorum.flags" -}}
{{- $scheme := include "kvorum.scheme" . -}}
{{- $domain := include "kvorum.domain" . -}}
{{- $servesBoth := has (include "kvorum.tlsMode" .) (list "allow" "prefer") -}}
{{- $listenUrls := ternary "http://%[1]s,https://%[1]s" (print $scheme "://%s") $servesBoth -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/kvorum/data
- --listen-client-urls={{ printf $listenUrls "0.0.0.0:2379" }}
- --advertise-client-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2379
- --listen-peer-urls={{ printf $listenUrls "0.0.0.0:2380" }}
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
{{- with .Values.autoCompactionMode }}
- --auto-compaction-mode={{ . }}
{{- end }}
{{- with .Values.autoCompactionRetention }}
- --auto-compaction-retention={{ ternary . (int64 .) (kindIs "string" .) }}
{{- end }}
{{- with .Values.logLevel }}
- --log-level={{ . }}
{{- end }}
{{- with include "kvorum.password" . | fromYaml }}
- --root-password-file=/etc/kvorum/auth/{{ .key }}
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
{{- with (.Values.witness).url }}
- {{ printf "--witness-url=%s" . | quote }}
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

{{/* The variables of `component`. Flags that 0.3.0 lacks are given here, because its image would refuse them as arguments. */}}
{{- define "kvorum.env" -}}
{{- $values := .root.Values -}}
{{- $extra := concat ($values.extraEnvVars | default list) ($values.extraEnv | default list) -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: INITIAL_CLUSTER
  valueFrom: {configMapKeyRef: {name: {{ include "kvorum.name" .root }}-members, key: initial-cluster}}
- name: KVORUM_NODE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- /* A member with two zones does not start, and a server-side apply refuses two variables of one name. */}}
{{- if not (list $values.extraArgs $extra | toJson | regexMatch `"(--?zone[="]|KVORUM_ZONE")`) }}
# Empty unless Kubernetes copies this label from the node.
- name: KVORUM_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}
{{- if include "kvorum.hasToken" . }}
- {name: KVORUM_AUTOPILOT_STATEFULSET, value: "true"}
{{- if $values.zoneFromNode }}
- {name: KVORUM_ZONE_FROM_NODE, value: "true"}
{{- end }}
{{- end }}
{{- with $values.auth.resetAtRevision }}
- {name: KVORUM_RESET_ROOT_PASSWORD, value: {{ int64 . | quote }}}
{{- end }}
{{- if $values.tls.enabled }}
# For `kubectl exec POD -- kvorumctl`.
- {name: ETCDCTL_CACERT, value: /etc/kvorum/tls/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/kvorum/tls/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/kvorum/tls/tls.key}
{{- end }}
{{- range $extra }}
- {{ toJson . }}
{{- end }}
{{- end -}}
