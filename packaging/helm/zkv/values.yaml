# docs/operate/kubernetes.md explains the chart.

image:
  repository: ""  # required: your build of packaging/Containerfile
  tag: ""  # default: the version of the chart
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

# Names of existing Secrets. The chart creates none, so `helm uninstall` loses no key.
secrets:
  keys: zkv-keys  # the files of `zkv keys init`
  admin: zkv-admin  # `password`: of the user admin, which is added while the cluster has no user
  tls: ""  # `tls.crt` and `tls.key` of the gateways; "": no TLS

clusterDomain: cluster.local
# A restarted pod has a new address. It is not ready before this time, so set more than the TTL of the cluster's DNS.
dnsSeconds: 35
# Pods of one kind on different machines. If false, the loss of one machine can stop shards.
separateMachines: true
# Pods of one kind evenly in all zones. If false, that is only preferred. If true, machines need a zone label.
separateZones: false
logFormat: json

# In each of the four sections below, `serviceAccountName` and `priorityClassName` name existing objects.
# `extraEnv` has entries of a container's `env`, such as {name: ZKV_LOG_LEVEL, value: debug}.
coordinator:
  replicas: 3  # 1, 3 or 5. Run `zkv coordinators remove` before you lower it, and `add` after you raise it.
  storage: {size: 2Gi, className: ""}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  extraArgs: []
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []

node:
  replicas: 3  # before you lower it, run `zkv nodes drain` for the last nodes
  storage: {size: 50Gi, className: ""}  # an upgrade cannot change it: enlarge the volume claims themselves
  resources:
    requests: {cpu: "1", memory: 2Gi}  # without `limits.memory`, the limit is twice this memory
  extraArgs: []
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []

gateway:
  replicas: 2
  ports: {http: 7480, redis: 6379, mongo: 27017, sentinel: 0}  # 0: off; Sentinels usually have 26379
  serviceType: ClusterIP
  serviceAnnotations: {}  # for example, to make a load balancer internal
  temporaryGiB: 16  # for the temporary files of large queries, on the machine's disk; the volume's limit is 1 GiB more
  pipelinesByShard: false  # true: the SETs of a Redis pipeline are faster, and keep their order only within a hash tag
  drainSeconds: 10  # a stopping gateway serves on until the Service has dropped it
  resources:
    requests: {cpu: "1", memory: 1Gi}  # without `limits.memory`, the limit is twice this memory
  extraArgs: []
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []

backup:
  target: ""  # s3://BUCKET/PREFIX/, or /backups/ with `claim`; "": no backups
  claim: ""  # an existing PersistentVolumeClaim, which is mounted at /backups
  secret: ""  # environment variables: ZKV_BACKUP_KEY, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_ENDPOINT_URL, AWS_REGION
  continuous: false  # run `zkv backups follow` in place of the job, for restores to a point in time
  paused: false  # no backups, but an idle pod with their settings, for `zkv restore`
  standby: false  # no backups, but `zkv standby follow` with their settings; unset it after the promotion
  standbyArgs: []  # for that command, such as [--replace]
  schedule: "17 2 * * *"
  keep: 7
  deadlineSeconds: 21600  # then a job is ended, so that it does not block the next one
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  extraArgs: []
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []

# Admits only the pods of the release and these sources. Each list has entries of a NetworkPolicy's `from`; []: none.
networkPolicy:
  enabled: false
  clients: [{podSelector: {}}]  # reach the coordinators, the nodes and gateway.ports; default: the pods of the namespace
  monitoring: []  # reach the ports of the metrics

# For the Prometheus Operator.
monitoring:
  podMonitor: false  # scrapes the gateways, which report all processes
  rules: ""  # zkv alerts > alerts.yml; helm ... --set-file monitoring.rules=alerts.yml
  labels: {}
