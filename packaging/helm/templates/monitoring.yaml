{{- $name := include "kvorum.name" . -}}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "kvorum.metadata" (dict "root" $ "labels" .labels) }}
spec:
  selector:
    matchLabels:
      kvorum/cluster: {{ $name }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      # The dashboard and the alerts take a job for a cluster.
      relabelings: [{action: replace, targetLabel: job, replacement: "{{ $.Release.Namespace }}/{{ $name }}"}]
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "kvorum.metadata" (dict "root" $ "labels" .labels) }}
spec:
  {{- $.Files.Get "files/rules.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "kvorum.metadata" (dict "root" $ "name" (printf "%s-dashboard" $name) "labels" .labels) }}
data:
  kvorum.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
