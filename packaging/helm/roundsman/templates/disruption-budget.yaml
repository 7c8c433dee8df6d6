{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "roundsman.selector" . | nindent 6 }}
{{- end }}
