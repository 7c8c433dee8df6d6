{{- /* This is separate from the keys, because an existing Secret may lack the token. */ -}}
{{- with $name := include "roundsman.metricsSecret" . }}
{{- $kept := (lookup "v1" "Secret" $.Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" $ | nindent 4 }}
data:
  read-token: {{ get $kept "read-token" | default (randAlphaNum 43 | b64enc) | quote }}
{{- end }}
