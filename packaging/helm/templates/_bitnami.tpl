{{/* Refuses values of Bitnami's chart that ask for something which the other values do not provide. */}}
{{- define "kvorum.checkBitnamiValues" -}}
{{- with .Values -}}
{{- if and (kindIs "map" .image) (regexMatch "(^|/)(bitnami[a-z]*|milvusdb|openebs|coreos)/etcd$" (toString .image.repository)) -}}
  {{- fail (printf "%s is an image of etcd: set image.registry, image.repository and image.tag to kvorum's" .image.repository) -}}
{{- end -}}
{{- if and .replicaCount (not (has (int .replicas) (list 3 (int .replicaCount)))) -}}
  {{- fail "replicas and replicaCount differ: set replicaCount alone, which a parent chart reads too" -}}
{{- end -}}
{{- if and (.service.ports).client .service.port (not (has (int .service.port) (list 2379 (int .service.ports.client)))) -}}
  {{- fail "service.port and service.ports.client differ" -}}
{{- end -}}
{{- if (.volumePermissions).enabled -}}
  {{- fail "no container runs as root: set volumePermissions.enabled=false, and use volumes that honour fsGroup" -}}
{{- end -}}

{{- /* The member would not start. Of several flags, the last one counts. */ -}}
{{- $flags := dict -}}
{{- range concat (include "kvorum.flags" $ | fromYamlArray) (.extraArgs | default list) -}}
  {{- $_ := set $flags (regexFind "^--[^=]*" . | trimPrefix "--" | replace "-" "_" | upper | print "ETCD_") . -}}
{{- end -}}
{{- range $variable := .extraEnvVars -}}
  {{- $flag := get $flags (toString $variable.name) -}}
  {{- if and $variable.value (contains "=" $flag) (not (hasSuffix (print "=" $variable.value) $flag)) -}}
    {{- fail (printf "%s in extraEnvVars contradicts the flag %s: take the variable out" $variable.name $flag) -}}
  {{- end -}}
{{- end -}}

{{- $rbac := .auth.rbac | default dict -}}
{{- $hasRbac := or $rbac.create $rbac.enabled -}}
{{- if and (not $hasRbac) (or $rbac.rootPassword $rbac.existingSecret) -}}
  {{- fail "the values of auth.rbac need auth.rbac.create=true" -}}
{{- end -}}
{{- if and $hasRbac (or .auth.rootPassword .auth.existingSecret) -}}
  {{- fail "with auth.rbac.create the password is in auth.rbac.rootPassword or auth.rbac.existingSecret" -}}
{{- end -}}
{{- if and $rbac.rootPassword $rbac.existingSecret -}}
  {{- fail "set either auth.rbac.rootPassword or auth.rbac.existingSecret" -}}
{{- end -}}
{{- if not (or $hasRbac .auth.enabled (include "kvorum.notOff" $rbac.allowNoneAuthentication)) -}}
  {{- fail "auth.rbac.allowNoneAuthentication=false needs auth.rbac.create=true" -}}
{{- end -}}

{{- /* These two reveal a parent that was written for Bitnami's chart, and relies on its defaults. */ -}}
{{- if and .replicaCount (ne $.Chart.Name "kvorum") -}}
  {{- if not (or .nameOverride .fullnameOverride) -}}
    {{- fail (printf "the parent chart would not find the service: set nameOverride=%s" $.Chart.Name) -}}
  {{- end -}}
  {{- if not (or .auth.enabled (hasKey $rbac "create") (hasKey $rbac "enabled")) -}}
    {{- fail "Bitnami's chart sets a password by default, and this one does not: set auth.rbac.create to true or false" -}}
  {{- end -}}
{{- end -}}

{{- $demands := dict "auth.tls.enabled" (.auth.tls).enabled -}}
{{- range $path, $side := dict "auth.client" .auth.client "auth.peer" .auth.peer "client" .client "peer" .peer -}}
  {{- range $key, $isSet := $side | default dict -}}
    {{- $_ := set $demands (printf "%s.%s" $path $key) $isSet -}}
  {{- end -}}
{{- end -}}
{{- range $path, $isSet := $demands -}}
  {{- if and $isSet (not $.Values.tls.enabled) -}}
    {{- fail (printf "%s needs tls.enabled=true, with tls.existingSecret or tls.issuerRef" $path) -}}
  {{- end -}}
  {{- if and $isSet (hasSuffix "client.enableAuthentication" $path) (not $.Values.tls.clientAuth) -}}
    {{- fail (printf "%s needs tls.clientAuth=true" $path) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
