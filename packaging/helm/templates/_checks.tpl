{{/* Refuses values that contradict each other. */}}
{{- define "kvorum.checkValues" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" (include "kvorum.name" .)) -}}
  {{- fail "the release's name is no name of a service: set fullnameOverride" -}}
{{- end -}}
{{- with .Values -}}
{{- if and .tls.issuerRef (not .tls.issuerRef.name) -}}
  {{- fail "tls.issuerRef needs a name" -}}
{{- end -}}
{{- if and .auth.rootPassword .auth.existingSecret -}}
  {{- fail "set either auth.rootPassword or auth.existingSecret" -}}
{{- end -}}
{{- if and (hasPrefix "file:" .backup.url) (not .extraVolumeMounts) -}}
  {{- fail "a backup.url with file:// needs a shared volume in extraVolumes and extraVolumeMounts" -}}
{{- end -}}
{{- if and .tls.enabled (eq (empty .tls.existingSecret) (empty .tls.issuerRef)) -}}
  {{- fail "tls.enabled needs either tls.existingSecret or tls.issuerRef" -}}
{{- end -}}
{{- if and (not .tls.enabled) (or .tls.existingSecret .tls.issuerRef .tls.clientAuth) -}}
  {{- fail "the values of tls need tls.enabled=true" -}}
{{- end -}}
{{- if and (not .auth.enabled) (or .auth.rootPassword .auth.existingSecret) -}}
  {{- fail "the values of auth need auth.enabled=true" -}}
{{- end -}}
{{- if and .auth.resetAtRevision (not (include "kvorum.password" $)) -}}
  {{- fail "auth.resetAtRevision needs auth.enabled=true" -}}
{{- end -}}
{{- if and .autopilot.secret .autopilot.existingSecret -}}
  {{- fail "set either autopilot.secret or autopilot.existingSecret" -}}
{{- end -}}
{{- /* A single backup file, such as an etcd's, is not encrypted. */ -}}
{{- if and .backup.recipients (contains "://" .restore.from) (not .restore.identitySecret) -}}
  {{- if not (list .extraArgs .extraEnv .extraEnvVars | toJson | regexMatch "-backup-identity|_BACKUP_IDENTITY") -}}
    {{- fail "restore.from cannot read backups that are encrypted for backup.recipients: set restore.identitySecret" -}}
  {{- end -}}
{{- end -}}
{{- if and .service.loadBalancerSourceRanges (ne .service.type "LoadBalancer") -}}
  {{- fail "service.loadBalancerSourceRanges needs service.type=LoadBalancer" -}}
{{- end -}}
{{- if and .zoneFromNode (not (include "kvorum.hasRole" $)) -}}
  {{- fail "zoneFromNode needs rbac.create or rbac.provided" -}}
{{- end -}}
{{- if and .zoneFromNode (eq (include "kvorum.serviceAccountName" $) "default") -}}
  {{- fail "zoneFromNode would let all pods of the default account read nodes: set serviceAccount.create=true" -}}
{{- end -}}
{{- if and (.serviceAccount).annotations (not .serviceAccount.create) -}}
  {{- fail "serviceAccount.annotations needs serviceAccount.create=true" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses an upgrade that the API server would refuse half-way, or that the running members cannot follow. Needs `lookup`. */}}
{{- define "kvorum.checkUpgrade" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.name" .) -}}
{{- $before := .metadata.annotations | default dict -}}
{{- if not (hasKey $before "kvorum/persistence") -}}
  {{- fail (printf "the StatefulSet %s is of another chart, and cannot be taken over: see \"Move the data\" in docs/operate/bitnami.md" .metadata.name) -}}
{{- end -}}
{{- if ne .spec.serviceName (include "kvorum.headlessName" $) -}}
  {{- fail "service.headless.nameSuffix cannot be changed: it is part of the members' addresses" -}}
{{- end -}}
{{- $volumes := get $before "kvorum/persistence" | fromJson -}}
{{- $requested := include "kvorum.persistence" $ | fromJson -}}
{{- if or (ne (get $volumes "size") (get $requested "size")) (ne (get $volumes "storageClass") (get $requested "storageClass")) -}}
  {{- fail "a StatefulSet's volumes cannot be changed: enlarge the claims, run `kubectl delete statefulset --cascade=orphan`, and upgrade again" -}}
{{- end -}}
{{- $steps := dict "disabled" 0 "allow" 1 "prefer" 2 "require" 3 -}}
{{- /* 0.3.0 recorded only the scheme. */ -}}
{{- $from := get $before "kvorum/tls-mode" | default (ternary "require" "disabled" (eq (get $before "kvorum/scheme") "https")) -}}
{{- $to := include "kvorum.tlsMode" $ -}}
{{- if and (gt (int .spec.replicas) 1) (not (has (sub (get $steps $to) (get $steps $from) | int) (list -1 0 1))) -}}
  {{- fail (printf "TLS cannot go from %s to %s at once: the steps are tls.enabled=false, then tls.mode=allow, prefer and require" $from $to) -}}
{{- end -}}
{{- $container := first .spec.template.spec.containers -}}
{{- $isOld := regexMatch ":v?0\\.3\\.[0-9]" $container.image -}}
{{- $canLeave := and (contains "KVORUM_AUTOPILOT_STATEFULSET" (toJson $container.env)) (not $isOld) (include "kvorum.hasRole" $) -}}
{{- $replicas := include "kvorum.replicas" $ | int -}}
{{- if and (not $canLeave) (le (mul 2 $replicas) (int .spec.replicas)) -}}
  {{- fail (printf "%d of %d voters are no quorum, and these pods do not leave by themselves: first upgrade chart and image, with rbac.create=true" $replicas (int .spec.replicas)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
