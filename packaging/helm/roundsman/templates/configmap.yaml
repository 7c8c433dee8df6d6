apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "roundsman.configMap" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
data:
  roundsman.yaml: |
    {{- include "roundsman.config" . | nindent 4 }}
