{{- $name := include "kvorum.name" . -}}
{{- $account := include "kvorum.serviceAccountName" . -}}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $account "namespace" .Release.Namespace) -}}
{{- if (.Values.serviceAccount).create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "kvorum.metadata" (dict "root" . "name" $account "annotations" .Values.serviceAccount.annotations) }}
automountServiceAccountToken: false
{{- end }}
{{- if include "kvorum.notOff" (.Values.rbac).create }}
---
# A voter that is stopped reads the replicas and their first ordinal, to tell a shrink from a restart. Images before 0.5.0 read the scale.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "kvorum.metadata" (dict "root" .) }}
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/scale], resourceNames: [{{ quote $name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "kvorum.metadata" (dict "root" .) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects: {{ toJson $subjects }}
{{- if .Values.zoneFromNode }}
{{- $role := printf "kvorum:%s:%s" .Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "kvorum.metadata" (dict "root" . "name" $role "clusterScoped" true) }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "kvorum.metadata" (dict "root" . "name" $role "clusterScoped" true) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects: {{ toJson $subjects }}
{{- end }}
{{- end }}
