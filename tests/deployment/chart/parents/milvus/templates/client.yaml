apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-client
data:
  {{- $etcd := .Values.etcd }}
  {{- $name := printf "%s-%s" .Release.Name $etcd.name }}
  endpoints: >-
    {{- range until (int $etcd.replicaCount) }}
    {{ $name }}-{{ . }}.{{ $name }}-headless.{{ $.Release.Namespace }}.svc.{{ $etcd.clusterDomain }}:{{ $etcd.service.port }}
    {{- end }}
