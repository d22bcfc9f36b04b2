{{/*
The template of a component's pods. Nothing in it depends on `replicas`: a change of size must not restart the members that
stay, or they would lose the quorum.
*/}}
{{- define "kvorum.pod" -}}
{{- $component := .component -}}
{{- with .root -}}
{{- $name := include "kvorum.name" . -}}
metadata:
  labels:
    {{- include "kvorum.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
    {{- with .Values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  # A service called kvorum or etcd would set variables that are taken for flags.
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: {{ toJson .Values.podSecurityContext }}
  {{- range $field := list "serviceAccountName" "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
  {{- with get $.root.Values $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  topologySpreadConstraints:
    {{- range $key, $rule := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" .Values.zoneSpread }}
    - topologyKey: {{ $key }}
      whenUnsatisfiable: {{ $rule }}
      maxSkew: 1
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels:
          {{- include "kvorum.selector" $.root | nindent 10 }}
          app.kubernetes.io/component: {{ $component }}
    {{- end }}
  containers:
    - name: kvorum
      image: {{ required "image is needed: `make image IMAGE=...` builds one" .Values.image | quote }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      command: [kvorum]
      args:
        {{- include "kvorum.flags" . | nindent 8 }}
        {{- if eq $component "observer" }}
        - --observer
        {{- end }}
        {{- range .Values.extraArgs }}
        - {{ quote . }}
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: INITIAL_CLUSTER
          valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: initial-cluster}}
        {{- if .Values.tls.enabled }}
        # For `kubectl exec POD -- kvorumctl`.
        - {name: ETCDCTL_CACERT, value: /etc/kvorum/tls/ca.crt}
        - {name: ETCDCTL_CERT, value: /etc/kvorum/tls/tls.crt}
        - {name: ETCDCTL_KEY, value: /etc/kvorum/tls/tls.key}
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      {{- with .Values.backup.existingSecret }}
      envFrom: [secretRef: {name: {{ quote . }}}]
      {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      # A member is live while it reads its data, waits for its peers or restores, so it needs no startup probe.
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 3
      resources: {{ toJson .Values.resources }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kvorum}
        - {name: tmp, mountPath: /tmp}
        {{- range $volume, $_ := include "kvorum.secrets" . | fromYaml }}
        - {name: {{ $volume }}, mountPath: /etc/kvorum/{{ $volume }}, readOnly: true}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- range $volume, $secret := include "kvorum.secrets" . | fromYaml }}
    - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}}}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}
{{- end -}}

{{/* The folders below /etc/kvorum, each with its Secret. */}}
{{- define "kvorum.secrets" -}}
{{- $name := include "kvorum.name" . -}}
autopilot: {{ .Values.autopilot.existingSecret | default (printf "%s-autopilot" $name) | quote }}
{{- if .Values.auth.enabled }}
auth: {{ .Values.auth.existingSecret | default (printf "%s-auth" $name) | quote }}
{{- end }}
{{- if .Values.tls.enabled }}
tls: {{ .Values.tls.existingSecret | default (printf "%s-tls" $name) | quote }}
{{- end }}
{{- with .Values.restore.identitySecret }}
restore: {{ quote . }}
{{- end }}
{{- end -}}
