# docs/operate/helm.md explains these values.

# Required: none is published. `make image IMAGE=...` builds one.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The voters: 3, 5 or 7. Change this by one step, and in an upgrade of its own.
replicas: 3
# Members without a vote, behind a service of their own.
observers: 0
# A member that is dead for this long is removed, while three voters remain.
removeAfterSeconds: 120

# Further flags of kvorum, such as --quota-backend-bytes=8589934592.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

autopilot:
  # A Secret with the key `autopilot-secret`. Without one, the chart makes it once.
  existingSecret: ""

auth:
  # Adds the user root, and keeps authentication on.
  enabled: false
  # The first password of root. Empty: a random one.
  rootPassword: ""
  existingSecret: ""
  existingSecretKey: root-password

tls:
  # For clients and between members. It cannot be changed after the install.
  enabled: false
  # Either a Secret with tls.crt, tls.key and ca.crt,
  existingSecret: ""
  # or an issuer of cert-manager that fills in ca.crt, such as {kind: Issuer, name: my-ca}.
  issuerRef: {}
  # Further DNS names for the certificate of that issuer.
  extraNames: []
  # Clients need a certificate of that CA.
  clientAuth: false

backup:
  # s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, or file:///PATH on a shared volume.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID. Without credentials no member starts.
  existingSecret: ""
  # Asks the cloud's metadata address for credentials.
  instanceCredentials: false
  # Public keys of age.
  recipients: []

restore:
  # A location, or the absolute path of a backup file. It counts only while all volumes are empty.
  from: ""
  # For the first install: starts empty if that location has no backups.
  allowEmptyStart: false
  # A Secret with the secret keys of age, under the key `identity`.
  identitySecret: ""

persistence:
  # At least 1.6 times --quota-backend-bytes (2 GiB), and 1 GiB more.
  size: 8Gi
  # Empty: the default class. "-": none.
  storageClass: ""

resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  enabled: false
  # Peers of a NetworkPolicy. Empty: the pods of this namespace with the label NAME-client: "true".
  clients: []
  # Those that may read the metrics. Empty: everybody.
  monitors: []

metrics:
  serviceMonitor: {enabled: false, labels: {}}
  prometheusRule: {enabled: false, labels: {}}
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}}

# DoNotSchedule insists on an even spread over zones, and needs a zone label on the nodes.
zoneSpread: ScheduleAnyway
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
serviceAccountName: ""
podAnnotations: {}
podLabels: {}
# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

fullnameOverride: ""
clusterDomain: cluster.local
