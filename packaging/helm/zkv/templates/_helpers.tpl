{{/* Most templates get a list: the root context, and a role such as "node". */}}

{{- define "zkv.name" -}}
{{- $release := (first .).Release.Name -}}
{{- if gt (len $release) 40 }}{{ fail "the release name has more than 40 characters: the names of its pods would be too long" }}{{ end -}}
{{ $release }}-{{ last . }}
{{- end }}

{{/* What follows the name of a pod in its host name. */}}
{{- define "zkv.domain" -}}
{{ include "zkv.name" . }}.{{ (first .).Release.Namespace }}.svc.{{ (first .).Values.clusterDomain }}
{{- end }}

{{- define "zkv.selector" -}}
app.kubernetes.io/name: zkv
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "zkv.metadata" -}}
name: {{ include "zkv.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "zkv.selector" . | nindent 2 }}
{{- end }}

{{/* The addresses of the coordinators. Gets the root context. */}}
{{- define "zkv.coordinators" -}}
{{- $role := list . "coordinator" -}}
{{- range $index := until (int .Values.coordinator.replicas) -}}
{{ if $index }},{{ end }}{{ include "zkv.name" $role }}-{{ $index }}.{{ include "zkv.domain" $role }}:7400
{{- end -}}
{{- end }}

{{/* The value of `zkv coordinator --group`. Gets the root context. */}}
{{- define "zkv.group" -}}
{{- range $index, $address := splitList "," (include "zkv.coordinators" .) -}}
{{ if $index }},{{ end }}{{ first (splitList "." $address) }}={{ $address }}/7401
{{- end -}}
{{- end }}

{{- define "zkv.podMetadata" -}}
labels:
  {{- include "zkv.selector" . | nindent 2 }}
{{- with (get (first .).Values (last .)).podAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all pods have. */}}
{{- define "zkv.pod" -}}
{{- $values := (first .).Values -}}
{{- $own := get $values (last .) -}}
automountServiceAccountToken: false
# The variables of Services would begin with ZKV_, as the settings of zkv do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with $own.serviceAccountName }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with $own.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with $own.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $own.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "zkv.container" -}}
{{- $root := first . -}}
{{- $image := $root.Values.image -}}
image: "{{ required "set image.repository to your build of packaging/Containerfile" $image.repository }}:{{ $image.tag | default $root.Chart.AppVersion }}"
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- $resources := deepCopy ((get $root.Values (last .)).resources | default dict) }}
{{- $request := dig "requests" "memory" "" $resources | toString }}
{{- if and $request (has (last .) (list "node" "gateway")) }}
{{- $number := regexFind "^[0-9.]+" $request }}
{{- $twice := printf "%v%s" (mulf $number 2) (trimPrefix $number $request) }}
{{- $resources = merge $resources (dict "limits" (dict "memory" $twice)) }}
{{- end }}
resources: {{ toJson $resources }}
{{- end }}

{{- define "zkv.keyFile" -}}
{{ if has (last .) (list "coordinator" "node") }}node.keys{{ else }}admin.keys{{ end }}
{{- end }}

{{- define "zkv.env" -}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: ZKV_ADDRESS, value: {{ include "zkv.coordinators" (first .) | quote }}}
- {name: ZKV_KEYS, value: /keys/{{ include "zkv.keyFile" . }}}
- {name: ZKV_LOG_FORMAT, value: {{ (first .).Values.logFormat }}}
- {name: TMPDIR, value: /scratch}
{{- range (get (first .).Values (last .)).extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "zkv.mounts" -}}
- {name: keys, mountPath: /keys, readOnly: true}
- {name: scratch, mountPath: /scratch}
{{- end }}

{{/* A pod gets only the key file of its role. */}}
{{- define "zkv.volumes" -}}
- name: keys
  secret:
    secretName: {{ (first .).Values.secrets.keys | quote }}
    defaultMode: 288  # 0440
    items: [{key: {{ include "zkv.keyFile" . }}, path: {{ include "zkv.keyFile" . }}}]
{{- with (get (first .).Values (last .)).temporaryGiB }}
# Kubernetes evicts a pod above this limit, so the gateway's own limit is lower.
- {name: scratch, emptyDir: {sizeLimit: {{ add1 . }}Gi}}
{{- else }}
- {name: scratch, emptyDir: {}}
{{- end }}
{{- end }}

{{- define "zkv.extraArgs" -}}
{{- range (get (first .).Values (last .)).extraArgs }}
{{- if hasPrefix "--new-cluster" . }}
{{- fail "--new-cluster would begin a second cluster after the loss of a volume; the first one begins without it" }}
{{- end }}
- {{ . | quote }}
{{- end }}
{{- end }}

{{/* /healthz succeeds during a long start, so there is no startup probe. */}}
{{- define "zkv.probes" -}}
livenessProbe:
  httpGet: {path: /healthz, port: metrics}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  # Not minReadySeconds: disruption budgets ignore that, and many versions also do in updates of a Parallel set.
  initialDelaySeconds: {{ (first .).Values.dnsSeconds }}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 2
{{- end }}

{{/* The Service for the names of the pods, their disruption budget, and their StatefulSet up to the pod's containers. */}}
{{- define "zkv.statefulSet" -}}
{{- $values := (first .).Values -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "zkv.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Processes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "zkv.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 7490, targetPort: metrics}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "zkv.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "zkv.selector" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "zkv.metadata" . | nindent 2 }}
spec:
  serviceName: {{ include "zkv.name" . }}
  replicas: {{ (get $values (last .)).replicas }}
  # No pod is ready without a majority, so all start together. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "zkv.selector" . | nindent 6 }}
  {{- with (get $values (last .)).storage }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .size | quote }}}}
        {{- with .className }}
        storageClassName: {{ . | quote }}
        {{- end }}
  {{- end }}
  template:
    metadata:
      {{- include "zkv.podMetadata" . | nindent 6 }}
    spec:
      {{- include "zkv.pod" . | nindent 6 }}
      {{- if $values.separateMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "zkv.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $values.separateZones }}
          labelSelector:
            matchLabels:
              {{- include "zkv.selector" . | nindent 14 }}
{{- end }}
