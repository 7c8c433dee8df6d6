apiVersion: v1
kind: Service
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "roundsman.selector" . | nindent 4 }}
  ports:
    - { name: api, port: {{ .Values.service.port }}, targetPort: api }
    {{- with dig "api" "public_listen" "" .Values.config }}
    - { name: public, port: {{ splitList ":" . | last }} }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roundsman.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  # Pods must find each other before they are ready, and an unreachable pod must still count toward the quorum.
  publishNotReadyAddresses: true
  selector:
    {{- include "roundsman.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 7717, targetPort: api }
    - { name: cluster-tcp, port: 7718, targetPort: cluster-tcp, protocol: TCP }
    - { name: cluster-udp, port: 7718, targetPort: cluster-udp, protocol: UDP }
