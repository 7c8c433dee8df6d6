{{- if not .Values.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "roundsman.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
  annotations:
    # Otherwise Helm would delete the Secret when existingSecret is set to its name.
    helm.sh/resource-policy: keep
data:
  cluster-key: {{ get $kept "cluster-key" | default (randBytes 32 | b64enc) | quote }}
  api-token: {{ get $kept "api-token" | default (randAlphaNum 43 | b64enc) | quote }}
{{- end }}
