apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-client
data:
  endpoints: {{ .Release.Name }}-etcd:{{ .Values.etcd.service.port }}
