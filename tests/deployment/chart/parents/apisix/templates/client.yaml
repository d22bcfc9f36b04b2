apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-client
data:
  {{- $host := printf "%s-etcd.%s.svc.%s" .Release.Name .Release.Namespace .Values.etcd.clusterDomain }}
  endpoints: http://{{ .Values.etcd.fullnameOverride | default $host }}:{{ .Values.etcd.service.port }}
  {{- if .Values.etcd.auth.rbac.create }}
  key: etcd-root-password
  name: {{ include "common.names.fullname" .Subcharts.etcd }}
  {{- end }}
