{{- define "zkv.releasePods" -}}
matchLabels:
  app.kubernetes.io/name: zkv
  app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- $policy := .Values.networkPolicy }}
{{- if ($policy).enabled }}
{{- if and .Values.monitoring.podMonitor (not $policy.monitoring) }}
{{- fail "the NetworkPolicy would block the PodMonitor: name the pods of Prometheus in networkPolicy.monitoring" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "zkv.metadata" (list . "network") | nindent 2 }}
spec:
  podSelector:
    {{- include "zkv.releasePods" . | nindent 4 }}
  policyTypes: [Ingress]
  # A rule with an empty `from` would admit all sources, so it is left out.
  ingress:
    - from:
        - podSelector:
            {{- include "zkv.releasePods" . | nindent 12 }}
    {{- with $policy.clients }}
    - from: {{ toJson . }}
      ports:
        - {port: 7400}
        - {port: 7401}
        - {port: 7410}
        {{- range $.Values.gateway.ports }}
        {{- if . }}
        - {port: {{ int . }}}
        {{- end }}
        {{- end }}
    {{- end }}
    {{- with $policy.monitoring }}
    - from: {{ toJson . }}
      ports:
        - {port: 7490}
    {{- end }}
{{- end }}
