{{- $name := include "roundsman.name" . }}
{{- $config := include "roundsman.config" . | fromYaml }}
{{- $selector := include "roundsman.selector" . | fromYaml }}
{{- $metricsSecret := include "roundsman.metricsSecret" . }}
{{- $scheme := include "roundsman.scheme" . | upper }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge dict $selector .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Only these settings need a restart. The pods reload all others.
        checksum/restart-settings: {{ list (omit $config.node "exec") $config.cluster | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ include "roundsman.access" . | fromYaml | empty | not }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "affinity" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        {{- set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" $selector)) | list | toYaml | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: roundsman
          image: {{ required "image is required; load it from a release and push it to your registry" .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args:
            - run
            - /etc/roundsman/roundsman.yaml
            - --data-dir=/data
            - --auto-reload
            - --log-format={{ .Values.logFormat }}
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: api, containerPort: 7717, protocol: TCP }
            - { name: cluster-tcp, containerPort: 7718, protocol: TCP }
            - { name: cluster-udp, containerPort: 7718, protocol: UDP }
          startupProbe:
            httpGet: { path: /healthz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/roundsman, readOnly: true }
            - { name: keys, mountPath: /var/run/secrets/roundsman, readOnly: true }
            {{- if $metricsSecret }}
            - { name: metrics-token, mountPath: /var/run/secrets/roundsman-metrics, readOnly: true }
            {{- end }}
            - { name: data, mountPath: /data }
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ include "roundsman.configMap" . }} } }
        - name: keys
          secret:
            secretName: {{ .Values.existingSecret | default $name | quote }}
            defaultMode: 288 # 0440
            items: [{ key: cluster-key, path: cluster-key }, { key: api-token, path: api-token }]
        {{- if $metricsSecret }}
        - { name: metrics-token, secret: { secretName: {{ $metricsSecret }}, defaultMode: 288 } }
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.persistence.size | quote }} } }
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
  {{- end }}
