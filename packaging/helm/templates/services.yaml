{{- $name := include "kvorum.name" . -}}
{{- $service := .Values.service -}}
{{- /* The API server refuses a field that the type of service does not have. */ -}}
{{- $families := list "ipFamilyPolicy" "ipFamilies" -}}
{{- $fields := $families -}}
{{- $nodePort := 0 -}}
{{- if ne $service.type "ClusterIP" -}}
  {{- $fields = append $fields "externalTrafficPolicy" -}}
  {{- $nodePort = coalesce $service.nodePort ($service.nodePorts).client ($service.nodePorts).clientPort -}}
{{- end -}}
{{- if eq $service.type "LoadBalancer" -}}
  {{- $fields = concat $fields (list "loadBalancerClass" "loadBalancerSourceRanges") -}}
{{- end -}}
{{- $labels := dict "app.kubernetes.io/component" "peers" -}}
apiVersion: v1
kind: Service
{{ include "kvorum.metadata" (dict "root" . "name" (include "kvorum.headlessName" .) "labels" $labels "annotations" ($service.headless).annotations) }}
spec:
  clusterIP: None
  # Members must find each other before any is ready, and while they leave.
  publishNotReadyAddresses: true
  {{- range $field := $families }}
  {{- with get $service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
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
{{ include "kvorum.metadata" (dict "root" $ "name" (print $name $suffix) "labels" $service.labels "annotations" $service.annotations) }}
spec:
  type: {{ $service.type }}
  {{- range $field := $fields }}
  {{- with get $service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "kvorum.componentSelector" (dict "root" $ "component" $component) | nindent 4 }}
  ports:
    - name: client
      port: {{ include "kvorum.port" $ }}
      targetPort: 2379
      {{- if and $nodePort (eq $component "voter") }}
      nodePort: {{ int $nodePort }}
      {{- end }}
{{- end }}
