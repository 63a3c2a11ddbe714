{{- /* A StatefulSet without volumes: MongoDB drivers connect to each gateway by a name that stays. */}}
{{- $role := list . "gateway" }}
{{- $gateway := .Values.gateway }}
{{- $ports := dict }}
{{- range $protocol, $port := $gateway.ports }}{{ if $port }}{{ $_ := set $ports $protocol (int $port) }}{{ end }}{{ end }}
{{- if not $ports }}{{ fail "all of gateway.ports are off: for a cluster without gateways, set gateway.replicas to 0" }}{{ end }}
{{- if and $ports.sentinel (not $ports.redis) }}{{ fail "gateway.ports.sentinel needs gateway.ports.redis, which it names as the master" }}{{ end }}
{{- if and $gateway.pipelinesByShard (not $ports.redis) }}{{ fail "gateway.pipelinesByShard needs gateway.ports.redis" }}{{ end }}
{{- include "zkv.statefulSet" $role }}
      terminationGracePeriodSeconds: {{ add $gateway.drainSeconds 20 }}
      initContainers:
        - name: first-user
          {{- include "zkv.container" $role | nindent 10 }}
          command:
            - sh
            - -c
            - |
              trap 'exit 143' TERM
              until users=`zkv user list --json` && case $users in
                *'"name"'*) ;;
                *) zkv role grant admin admin '*' && zkv user add admin --role admin < /admin/password ;;
              esac; do sleep 2; done
          env:
            {{- include "zkv.env" $role | nindent 12 }}
          volumeMounts:
            {{- include "zkv.mounts" $role | nindent 12 }}
            - {name: admin, mountPath: /admin, readOnly: true}
      containers:
        - name: gateway
          {{- include "zkv.container" $role | nindent 10 }}
          command: [zkv, gateway]
          args:
            {{- range $protocol, $port := $ports }}
            - --{{ $protocol }}=0.0.0.0:{{ $port }}
            {{- end }}
            {{- with $ports.mongo }}
            - --advertise=$(POD_NAME).{{ include "zkv.domain" $role }}:{{ . }}
            {{- end }}
            {{- if $ports.sentinel }}
            {{- range list $ports.redis $ports.sentinel }}
            - --announce={{ . }}=$(POD_NAME).{{ include "zkv.domain" $role }}:{{ . }}
            {{- end }}
            {{- end }}
            {{- if $gateway.pipelinesByShard }}
            - --pipelines-by-shard
            {{- end }}
            {{- with $gateway.temporaryGiB }}
            - --temporary-space={{ int . }}GiB
            {{- end }}
            {{- if .Values.secrets.tls }}
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            {{- end }}
            # A restarted container skips `first-user`, and its cluster may be a new one.
            - --require-users
            {{- if $ports.http }}
            # These names are checked only while clients need no login, as with --anonymous.
            {{- $service := printf "%s.%s" .Release.Name .Release.Namespace }}
            {{- range list .Release.Name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
            - --allow-host={{ . }}
            {{- end }}
            - --allow-host=$(POD_NAME).{{ include "zkv.domain" $role }}
            {{- end }}
            - --drain={{ $gateway.drainSeconds }}
            - --metrics=0.0.0.0:7490
            {{- include "zkv.extraArgs" $role | indent 12 }}
          env:
            {{- include "zkv.env" $role | nindent 12 }}
          ports:
            {{- range $protocol, $port := $ports }}
            - {name: {{ $protocol }}, containerPort: {{ $port }}}
            {{- end }}
            - {name: metrics, containerPort: 7490}
          {{- include "zkv.probes" $role | nindent 10 }}
          volumeMounts:
            {{- include "zkv.mounts" $role | nindent 12 }}
            {{- if .Values.secrets.tls }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        {{- include "zkv.volumes" $role | nindent 8 }}
        - {name: admin, secret: {secretName: {{ .Values.secrets.admin | quote }}, defaultMode: 288}}
        {{- with .Values.secrets.tls }}
        - {name: tls, secret: {secretName: {{ . | quote }}, defaultMode: 288}}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "zkv.selector" $role | nindent 4 }}
  {{- with $gateway.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $gateway.serviceType }}
  selector:
    {{- include "zkv.selector" $role | nindent 4 }}
  ports:
    {{- range $protocol, $port := $ports }}
    - {name: {{ $protocol }}, port: {{ $port }}, targetPort: {{ $protocol }}}
    {{- end }}
