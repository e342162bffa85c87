# docs/operations/kubernetes.md creates the secrets and installs the chart.

# Number of nodes. New pods join by themselves. To lower it, see docs/operations/kubernetes.md.
replicas: 3

# How long a node is down before the others rebuild its replicas, such as 1h, or "off" in quotes. The
# setup job sets it as the admin. Default: the cluster keeps its setting, which is 10m at first.
healAfter: ""

# An upgrade is refused if it would stop a ready pod while another is down. To upgrade anyway, set this
# to the revision that the error names. It has no effect on any other upgrade.
forceRevision: 0

image:
  # No image is published. Build deploy/Dockerfile, and push it to your registry.
  repository: sunwise
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# The volume of each pod. Kubernetes refuses to change these values after the installation. To raise
# the size, see "Grow the volumes" in docs/operations/kubernetes.md.
storage:
  size: 20Gi
  # Default: the default class of the Kubernetes cluster.
  className: ""

# The memory limit, in Mi or Gi, also sets the memory budget of a node, as `--memory max` does.
# Without a request, Kubernetes reserves the limit.
resources:
  requests:
    cpu: 2
  limits:
    memory: 1536Mi

# Worker threads of a node. Use one fewer than the requested CPUs, and at least 1, because
# replication needs a core too.
shards: 1

tls:
  # A secret with tls.crt, tls.key and ca.crt, for clients. Default: NAME-tls.
  secretName: ""
  # A secret with the same keys, for connections between nodes. Its certificate needs the URI
  # sunwise:node, unless `sunwise cert` has made its authority. Default: the secret for clients.
  peerSecretName: ""
  # The name that the setup job and Prometheus expect in the certificate. Default: NAME.NAMESPACE.svc.
  serverName: ""

admin:
  # A secret whose key admin.txt is USER:PASSWORD. Default: NAME-admin.
  secretName: ""

zones:
  # Spreads the pods over zones, and the replicas of each key too.
  enabled: true
  # DoNotSchedule keeps a pod pending rather than let one zone have two pods more than another.
  whenUnsatisfiable: ScheduleAnyway

# required: at most one pod per machine. preferred: pods may share a machine, to try the chart.
antiAffinity: required

# For a cluster in several sites, install one release in each site.
# The name of this site. It cannot change after the installation.
site: ""
# Peer addresses of nodes in other sites, as HOST:7071. With any, the release founds no cluster.
join: []
# The other nodes reach a pod at POD.peerDomain, from every site. Default: NAME-peers.NAMESPACE.svc.
peerDomain: ""

redis:
  # Serves Redis clients on port 6379, with the same certificate and users as HTTP.
  enabled: false

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  # Lets only the nodes reach the peer port.
  enabled: true
  # Who may reach the HTTP and Redis ports, as entries of `from`. Include Prometheus.
  # Default: everybody.
  clients: []
  # The nodes of other sites, which may reach the peer port too, as entries of `from`.
  peers: []

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A secret with username and password. The setup job adds this user with the role monitor.
  # Default: NAME-monitor.
  secretName: ""
  interval: 30s
  # The labels by which your Prometheus selects service monitors.
  labels: {}

# Installs the alert rules for this release. Needs the service monitor.
prometheusRule:
  enabled: false
  # The labels by which your Prometheus selects rules.
  labels: {}
  # A critical alert fires after this long without a successful backup. Match it to backup.schedule.
  backupOverdueHours: 30

# A CronJob that pipes `sunwise backup create -` into a command of yours. It logs in as the admin.
backup:
  enabled: false
  # In the time zone of the Kubernetes control plane.
  schedule: "0 3 * * *"
  # A job fails after this long, with all its attempts. The next one starts only after it has ended.
  deadlineSeconds: 21600
  # The certificate must name its host. Default: https://SERVER_NAME:7070, with tls.serverName.
  endpoint: ""
  # For an identity in your cloud. Default: the default account of the namespace.
  serviceAccountName: ""
  incremental:
    # A PersistentVolumeClaim for the inventory of the last full backup. Default: all backups are full.
    claimName: ""
    # The job makes a full backup if the last one is older. With daily backups, 156 makes one each week.
    fullAfterHours: 156
  # Of the container that reads the cluster. Values of many megabytes need more memory.
  resources:
    requests:
      cpu: 500m
    limits:
      memory: 512Mi
  upload:
    # An image with `sh` and your tools. It runs as the user of the pod, and can write only to /tmp.
    image: ""
    # A script for `sh` that stores its standard input, such as `rclone rcat s3:backups/$(date +%F)`.
    command: ""
    # A secret whose keys become variables of that script. Default: none.
    secretName: ""
    resources:
      requests:
        cpu: 100m
      limits:
        memory: 512Mi

# Further settings of the nodes, such as `SUNWISE_COMPRESSION: zstd`. See docs/reference/configuration.md.
# Each replaces the chart's own variable of that name. A value may also be `valueFrom: ...`.
env: {}

# Of the nodes and the jobs. If the platform assigns the user, as OpenShift does, set the ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Of the nodes and the jobs. They cannot replace the labels by which the chart selects its pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
