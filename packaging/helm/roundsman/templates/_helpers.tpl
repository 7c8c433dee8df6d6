{{/* A StatefulSet with a name of more than 52 characters cannot create pods. Service names cannot contain dots. */}}
{{- define "roundsman.name" -}}
{{- $name := ternary .Release.Name (printf "%s-roundsman" .Release.Name) (contains "roundsman" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "roundsman.selector" -}}
app.kubernetes.io/name: roundsman
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "roundsman.labels" -}}
{{ include "roundsman.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The name of the Secret with the ServiceMonitor's token. Empty if it needs none, or has other credentials. */}}
{{- define "roundsman.metricsSecret" -}}
{{- $credentials := pick (.Values.serviceMonitor.endpoint | default dict) "authorization" "basicAuth" "bearerTokenSecret" "bearerTokenFile" "oauth2" -}}
{{- $isOpen := dig "api" "read" "" .Values.config | toString | eq "open" -}}
{{- if and .Values.serviceMonitor.enabled (not $credentials) (not $isOpen) -}}
{{- include "roundsman.name" . }}-metrics
{{- end -}}
{{- end -}}

{{/* Running pods reload their ConfigMap, so one that names the token's file is separate from that of pods without the file. */}}
{{- define "roundsman.configMap" -}}
{{- include "roundsman.name" . }}{{ if include "roundsman.metricsSecret" . }}-monitored{{ end -}}
{{- end -}}

{{/* The config file: `config` with the chart's own settings. */}}
{{- define "roundsman.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $own := dict
  "node" (dict "name" "${POD_NAME}")
  "api" (dict "listen" (printf "%s:7717" $any) "token_file" "/var/run/secrets/roundsman/api-token")
  "cluster" (dict "listen" (printf "%s:7718" $any) "advertise" "${POD_IP}" "key_file" "/var/run/secrets/roundsman/cluster-key") -}}
{{- if dig "api" "token" "" $config -}}
  {{- fail "config.api.token is not allowed; put the token in the Secret that existingSecret names" -}}
{{- end -}}
{{- range $section, $settings := $own -}}
  {{- range $key, $_ := $settings -}}
    {{- if hasKey (get $config $section | default dict) $key -}}
      {{- fail (printf "config.%s.%s is set by the chart; remove it" $section $key) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $config = mergeOverwrite $config $own -}}
{{- if include "roundsman.metricsSecret" . -}}
  {{- $token := dict "name" "service-monitor" "role" "read" "token_file" "/var/run/secrets/roundsman-metrics/read-token" -}}
  {{- $_ := set $config.api "tokens" (append ($config.api.tokens | default list) $token) -}}
{{- end -}}
{{- if not $config.api.url -}}
  {{- /* Links would otherwise name a pod, which does not resolve. */ -}}
  {{- $host := printf "%s.%s.svc.%s" (include "roundsman.name" .) .Release.Namespace .Values.clusterDomain -}}
  {{- $_ := set $config.api "url" (printf "%s://%s:%d" (include "roundsman.scheme" .) $host (int .Values.service.port)) -}}
{{- end -}}
{{- $pods := printf "%s-headless.%s.svc.%s:7718" (include "roundsman.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- $_ := set $config.cluster "join" (prepend ($config.cluster.join | default list) $pods) -}}
{{- if .Values.discovery.enabled -}}
  {{- range $name, $role := dict "services" "service" "ingresses" "ingress" -}}
    {{- $source := dict "role" $role -}}
    {{- with $.Values.discovery.namespaces -}}
      {{- $_ := set $source "namespaces" (dict "names" .) -}}
    {{- end -}}
    {{- $_ := set $config "discover" (append ($config.discover | default list) (dict "name" $name "kubernetes_sd" $source)) -}}
  {{- end -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}

{{/* The resources that the config's `kubernetes_sd` sources read, by namespace. "*" means all namespaces. */}}
{{- define "roundsman.access" -}}
{{- $needs := dict "service" (list "services") "ingress" (list "ingresses") "pod" (list "pods") "endpointslice" (list "endpointslices" "services" "pods") -}}
{{- $access := dict -}}
{{- range (include "roundsman.config" . | fromYaml).discover -}}
  {{- $source := .kubernetes_sd -}}
  {{- if and $source (not $source.api_server) -}}
    {{- $resources := get $needs (toString $source.role) | required "kubernetes_sd.role must be service, ingress, pod or endpointslice" -}}
    {{- $namespaces := dig "namespaces" "names" list $source -}}
    {{- if dig "namespaces" "own_namespace" false $source -}}
      {{- $namespaces = append $namespaces $.Release.Namespace -}}
    {{- end -}}
    {{- range $namespaces | default (list "*") -}}
      {{- $_ := set $access . (concat (get $access . | default list) $resources | uniq | sortAlpha) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toYaml $access -}}
{{- end -}}

{{- define "roundsman.scheme" -}}
{{- if dig "api" "tls" "" .Values.config }}https{{ else }}http{{ end -}}
{{- end -}}
