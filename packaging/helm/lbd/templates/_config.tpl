{{/*
The value "config" as the hosts see it, as JSON with two fields. In "config", each key X_secret has become X_file, with the path to which
the installer copies that entry of the Secret. "secrets" has the entries by file name.
The detour through JSON gives numbers one type, whether they come from a file or from --set.
*/}}
{{- define "lbd.resolvedConfig" -}}
  {{- $config := .Values.config | toJson | fromJson -}}
  {{- $secrets := dict -}}
  {{- range $table := concat (dig "bgp" "peer" list $config) ($config.ipam | default list) -}}
    {{- range $kind, $defaultKey := dict "password" "password" "token" "token" "ca" "ca.crt" -}}
      {{- with get $table (print $kind "_secret") -}}
        {{- $entry := dict "namespace" (.namespace | default $.Release.Namespace) "name" .name "key" (.key | default $defaultKey) -}}
        {{- $file := printf "%s-%s-%s" $kind (trunc 63 .name) (toJson $entry | sha256sum | trunc 8) -}}
        {{- $_ := set $secrets $file $entry -}}
        {{- $_ := set $table (print $kind "_file") (print "/etc/lbd/from-secrets/" $file) -}}
        {{- $_ := unset $table (print $kind "_secret") -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- toJson (dict "config" $config "secrets" $secrets) -}}
{{- end -}}

{{/* The text of the ConfigMap. */}}
{{- define "lbd.sharedConfig" -}}
  {{- $config := (include "lbd.resolvedConfig" . | fromJson).config -}}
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
  {{- $config := (include "lbd.resolvedConfig" . | fromJson).config -}}
  {{- range (include "lbd.generated" . | fromYaml).sharedTables }}{{ $_ := unset $config . }}{{ end -}}
  {{- if and ((.Values.prometheus).podMonitor).enabled (not (hasKey $config "metrics")) }}{{ $_ := set $config "metrics" dict }}{{ end -}}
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
