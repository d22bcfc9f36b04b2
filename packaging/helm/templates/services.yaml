{{- $name := include "kvorum.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # Members must find each other before any is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "kvorum.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
{{- range $component, $suffix := include "kvorum.components" . | fromYaml }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}{{ $suffix }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
  {{- with $.Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $.Values.service.type }}
  selector:
    {{- include "kvorum.selector" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
  ports:
    - {name: client, port: 2379}
{{- end }}
