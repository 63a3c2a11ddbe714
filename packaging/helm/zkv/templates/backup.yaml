{{- define "zkv.backupPod" -}}
{{- $role := list . "backup" }}
{{- $backup := .Values.backup -}}
metadata:
  {{- include "zkv.podMetadata" $role | nindent 2 }}
spec:
  {{- include "zkv.pod" $role | nindent 2 }}
  restartPolicy: {{ ternary "Always" "Never" (or $backup.continuous $backup.paused $backup.standby) }}
  terminationGracePeriodSeconds: 30
  containers:
    - name: backup
      {{- include "zkv.container" $role | nindent 6 }}
      {{- if $backup.paused }}
      command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
      {{- else if $backup.standby }}
      # The pod stays after the promotion, because `zkv standby promote` runs in it.
      command: [sh, -c, "trap 'exit 0' TERM; (zkv standby follow \"$@\" && sleep infinity) & wait $!", zkv]
      args: {{ prepend $backup.standbyArgs $backup.target | toJson }}
      {{- else }}
      command: {{ ternary "[zkv, backups, follow]" "[zkv, backup]" $backup.continuous }}
      args:
        - {{ printf "%s/" (trimSuffix "/" $backup.target) | quote }}
        - --keep={{ $backup.keep }}
        {{- include "zkv.extraArgs" $role | indent 8 }}
      {{- end }}
      env:
        {{- include "zkv.env" $role | nindent 8 }}
      {{- with $backup.secret }}
      envFrom:
        - secretRef: {name: {{ . | quote }}}
      {{- end }}
      volumeMounts:
        {{- include "zkv.mounts" $role | nindent 8 }}
        {{- if $backup.claim }}
        - {name: backups, mountPath: /backups}
        {{- end }}
  volumes:
    {{- include "zkv.volumes" $role | nindent 4 }}
    {{- with $backup.claim }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ . | quote }}}}
    {{- end }}
{{- end }}

{{- $role := list . "backup" }}
{{- $backup := .Values.backup }}
{{- if not $backup.target }}
{{- if or $backup.continuous $backup.paused $backup.standby }}{{ fail "backup.continuous, backup.paused and backup.standby need backup.target" }}{{ end }}
{{- else if not (or (hasPrefix "s3://" $backup.target) (and $backup.claim (eq "/backups" (trimSuffix "/" $backup.target)))) }}
{{- fail "backup.target must begin with s3://, or be /backups/ if backup.claim is set" }}
{{- else if or $backup.continuous $backup.paused $backup.standby }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "zkv.metadata" $role | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "zkv.selector" $role | nindent 6 }}
  template:
    {{- include "zkv.backupPod" . | nindent 4 }}
{{- else }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "zkv.metadata" $role | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        {{- include "zkv.backupPod" . | nindent 8 }}
{{- end }}
