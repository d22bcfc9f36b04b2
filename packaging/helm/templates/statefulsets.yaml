{{- include "kvorum.checkBitnamiValues" . -}}
{{- include "kvorum.checkValues" . -}}
{{- include "kvorum.checkUpgrade" . -}}
{{- $persistence := include "kvorum.persistence" . -}}
{{- /* The next upgrade is checked against this. */ -}}
{{- $annotations := dict "kvorum/persistence" $persistence -}}
{{- range $component, $suffix := include "kvorum.components" . | fromYaml }}
{{- $name := print (include "kvorum.name" $) $suffix }}
{{- $scope := dict "root" $ "component" $component }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "kvorum.metadata" (dict "root" $ "name" $name "annotations" $annotations) }}
spec:
  replicas: {{ ternary (include "kvorum.replicas" $) $.Values.observers (eq $component "voter") }}
  serviceName: {{ include "kvorum.headlessName" $ }}
  # No pod is ready before a quorum runs. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "kvorum.componentSelector" $scope | nindent 6 }}
  template:
    {{- include "kvorum.pod" $scope | nindent 4 }}
  {{- with fromJson $persistence }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .size }}}}
        {{- with .storageClass }}
        storageClassName: {{ trimPrefix "-" . | quote }}
        {{- end }}
  {{- end }}
{{- if include "kvorum.notOff" ($.Values.pdb).create }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "kvorum.metadata" (dict "root" $ "name" $name) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvorum.componentSelector" $scope | nindent 6 }}
{{- end }}
{{- end }}
