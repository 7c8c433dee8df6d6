# Required. Load the image from a release, and push it to your registry.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

replicas: 3

# The roundsman config. Running pods reload it. The chart sets `node.name`, `api.listen`, `api.token_file`,
# `cluster.listen`, `cluster.advertise` and `cluster.key_file`, and adds its pods to `cluster.join`.
# Links in notifications lead to the Service, unless you set `api.url` to the address of your Ingress.
# Messages to a status page's subscribers never link to the Service. To give them a link, set the page's `url` or `host`,
# as in `status_page: { url: "https://status.example.org" }`.
config:
  cluster:
    # How soon a dead member is forgotten after its pod was deleted.
    forget_unlisted_after: 30s
  targets: []

# A Secret with the keys `cluster-key` and `api-token`. If empty, the chart generates one at the first installation.
# Required with tools that run `helm template`, which would generate new keys each time.
existingSecret: ""

# Checks the Services and Ingresses that have the annotation `roundsman/check`.
discovery:
  enabled: false
  # Empty means all namespaces.
  namespaces: []

# The Service of the API and the web UI.
service:
  type: ClusterIP
  port: 7717
  annotations: {}

# Requires the Prometheus Operator. Unless `endpoint` has credentials, the chart generates a token with the role `read`,
# and adds it to `config.api.tokens` as `service-monitor`.
serviceMonitor:
  enabled: false
  labels: {}
  # More fields of the endpoint, such as `interval`, `authorization` or `tlsConfig`.
  endpoint: {}

# Without persistence, the history and the targets created through the API are lost if all pods stop at once.
persistence:
  enabled: true
  size: 1Gi
  # Empty means the default class.
  storageClass: ""

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

clusterDomain: cluster.local
# Set this if the pods' primary addresses are IPv6.
ipv6: false

logFormat: text
# Variables and files for the config's `${NAME}` and `*_file` settings. Files are reloaded unless you use `subPath`.
env: []
envFrom: []
volumes: []
volumeMounts: []

# There is no CPU limit, because throttling delays checks.
resources:
  requests: { cpu: 50m, memory: 64Mi }

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  seccompProfile: { type: RuntimeDefault }
  # Allows `icmp` probes without capabilities.
  sysctls: [{ name: net.ipv4.ping_group_range, value: "65534 65534" }]
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# `labelSelector` defaults to the chart's pods.
topologySpreadConstraints:
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
