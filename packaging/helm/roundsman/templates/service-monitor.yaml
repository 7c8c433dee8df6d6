{{- if .Values.serviceMonitor.enabled }}
{{- $endpoint := merge (dict "port" "api") .Values.serviceMonitor.endpoint (dict "scheme" (include "roundsman.scheme" .)) }}
{{- with include "roundsman.metricsSecret" . }}
  {{- $_ := set $endpoint "authorization" (dict "credentials" (dict "name" . "key" "read-token")) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "roundsman.selector" . | nindent 6 }}
      app.kubernetes.io/component: members
  endpoints:
    {{- toYaml (list $endpoint) | nindent 4 }}
{{- end }}
