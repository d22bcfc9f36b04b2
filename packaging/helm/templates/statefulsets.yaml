{{- include "kvorum.checkValues" . -}}
{{- $name := include "kvorum.name" . -}}
{{- range $component, $suffix := include "kvorum.components" . | fromYaml }}
{{- $isVoter := eq $component "voter" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ $suffix }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
  {{- if $isVoter }}
  annotations:
    {{- include "kvorum.checkUpgrade" $ | nindent 4 }}
  {{- end }}
spec:
  replicas: {{ ternary $.Values.replicas $.Values.observers $isVoter }}
  serviceName: {{ $name }}-peers
  # No pod is ready before a quorum runs. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "kvorum.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    {{- include "kvorum.pod" (dict "root" $ "component" $component) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $.Values.persistence.size }}}}
        {{- with $.Values.persistence.storageClass }}
        storageClassName: {{ trimPrefix "-" . | quote }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}{{ $suffix }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvorum.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
{{- end }}
