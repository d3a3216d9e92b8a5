{{/* The text of the ConfigMap. The detour through JSON gives numbers one type, whether they come from a file or from --set. */}}
{{- define "lbd.sharedConfig" -}}
  {{- $config := .Values.config | toJson | fromJson -}}
  {{- $text := "" -}}
  {{- range (include "lbd.generated" . | fromYaml).sharedTables -}}
    {{- if and (hasKey $config .) (ne (get $config . | toJson) "[]") -}}
      {{- $text = print $text (include "lbd.toml.table" (dict "table" (pick $config .) "path" list)) -}}
    {{- end -}}
  {{- end -}}
  {{- trimPrefix "\n" $text -}}
{{- end -}}

{{/* The other tables, as JSON. Kubernetes would expand "$(NAME)" and "$$" in an environment variable, so "$" is escaped. */}}
{{- define "lbd.hostConfig" -}}
  {{- $config := .Values.config | toJson | fromJson -}}
  {{- range (include "lbd.generated" . | fromYaml).sharedTables }}{{ $_ := unset $config . }}{{ end -}}
  {{- if and .Values.prometheus.podMonitor.enabled (not (hasKey $config "metrics")) }}{{ $_ := set $config "metrics" dict }}{{ end -}}
  {{- toJson $config | replace "$" `\u0024` -}}
{{- end -}}

{{/* The port on which the hosts serve metrics. */}}
{{- define "lbd.metricsPort" -}}
  {{- dig "metrics" "listen" ":7472" .Values.config | trim | splitList ":" | last | atoi -}}
{{- end -}}

{{/* The Secret with the gossip key, as namespace/name. Empty if the installers generate it. */}}
{{- define "lbd.keySecret" -}}
  {{- with .Values.existingSecret -}}
    {{- if not (contains "/" .) }}{{ $.Release.Namespace }}/{{ end }}{{ . -}}
  {{- end -}}
{{- end -}}

{{/* What "make docs" copies from lbd's source, with the namespaces and names of this release. */}}
{{- define "lbd.generated" -}}
  {{- $secret := include "lbd.keySecret" . | splitList "/" -}}
  {{- .Files.Get "generated/source.yaml" | replace "$RELEASE_NAMESPACE" .Release.Namespace | replace "$SECRET_NAMESPACE" (first $secret) | replace "$SECRET_NAME" (last $secret) -}}
{{- end -}}
