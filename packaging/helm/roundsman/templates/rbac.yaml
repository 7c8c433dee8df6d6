apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "roundsman.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "roundsman.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- $groups := dict "services" "" "pods" "" "ingresses" "networking.k8s.io" "endpointslices" "discovery.k8s.io" }}
{{- /* Releases in different namespaces can have the same name. */}}
{{- $name := printf "%s:%s" .Release.Namespace (include "roundsman.name" .) }}
{{- range $namespace, $resources := include "roundsman.access" . | fromYaml }}
{{- $kind := ternary "ClusterRole" "Role" (eq $namespace "*") }}
{{- $metadata := dict "name" $name "labels" (include "roundsman.labels" $ | fromYaml) }}
{{- if ne $namespace "*" }}
  {{- $_ := set $metadata "namespace" $namespace }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- range $resources }}
  - { apiGroups: [{{ get $groups . | quote }}], resources: [{{ . }}], verbs: [list, watch] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name | quote }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "roundsman.name" $ }}, namespace: {{ $.Release.Namespace | quote }} }
{{- end }}
