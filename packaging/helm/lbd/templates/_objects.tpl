{{/*
The metadata of an object. Arguments: "root", "name", "component", and optionally "namespace", "annotations" and "labels".
*/}}
{{- define "lbd.metadata" -}}
  {{- $labels := include "lbd.selectorLabels" .component | fromYaml -}}
  {{- $_ := set $labels "app.kubernetes.io/instance" .root.Release.Name -}}
  {{- $_ := set $labels "app.kubernetes.io/managed-by" .root.Release.Service -}}
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "lbd.entries" (list .root.Values.commonLabels $labels .labels) | nindent 4 }}
  {{- with include "lbd.entries" (list .root.Values.commonAnnotations .annotations) }}
  annotations:
    {{- nindent 4 . }}
  {{- end }}
{{- end -}}

{{/*
Merges a list of maps of strings, and writes the entries as YAML. A later map wins, and a map may be nil.
lbd.toml.value is also valid YAML, and unlike toYaml it keeps every character of a string.
*/}}
{{- define "lbd.entries" -}}
  {{- $lines := dict -}}
  {{- range compact . -}}
    {{- range $key, $value := . }}{{ $_ := set $lines $key (printf "%q: %s" $key (include "lbd.toml.value" $value)) }}{{ end -}}
  {{- end -}}
  {{- values $lines | sortAlpha | join "\n" -}}
{{- end -}}

{{/* Arguments: "root" and "component". */}}
{{- define "lbd.podLabels" -}}
  {{- include "lbd.entries" (list .root.Values.commonLabels .root.Values.podLabels (include "lbd.selectorLabels" .component | fromYaml)) -}}
{{- end -}}

{{- define "lbd.selectorLabels" -}}
app.kubernetes.io/name: lbd
app.kubernetes.io/component: {{ . }}
{{- end -}}

{{/*
A role and a binding for each namespace that the rules name, and a ClusterRole for the other rules.
Arguments: those of lbd.metadata, "rules", and "account" for the ServiceAccount, which is in "namespace".
*/}}
{{- define "lbd.roles" -}}
{{- $byNamespace := dict -}}
{{- range .rules -}}
  {{- $namespace := .namespace | default "" -}}
  {{- $_ := set $byNamespace $namespace (append (get $byNamespace $namespace | default list) (omit . "namespace")) -}}
{{- end -}}
{{- range $namespace, $rules := $byNamespace }}
{{- $kind := ternary "ClusterRole" "Role" (empty $namespace) }}
{{- $metadata := include "lbd.metadata" (set (omit $ "namespace") "namespace" $namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
{{ $metadata }}
rules:
  {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
{{ $metadata }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $.name }}
subjects:
  - kind: ServiceAccount
    name: {{ $.account | default $.name }}
    namespace: {{ quote $.namespace }}
{{- end }}
{{- end -}}

{{- define "lbd.image" -}}
  {{- $repository := include "lbd.repository" . -}}
  {{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
  {{- with .Values.image.digest }}{{ $tag = printf "%s@%s" (splitList "@" $tag | first) . }}{{ end -}}
  {{- /* containerd would pull such a name from whatever listens on the node's port 443 or 80, without verifying it. */ -}}
  {{- $isImported := hasPrefix "localhost/" (lower $repository) -}}
image: {{ printf "%s:%s" $repository $tag | quote }}
imagePullPolicy: {{ ternary "Never" (.Values.image.pullPolicy | default "IfNotPresent") $isImported }}
{{- end -}}

{{/*
image.repository, with global.imageRegistry in place of its registry. The first part of a name is a registry if it is "localhost" or has a
dot or a colon. Other charts share "global", so imageRegistry can have any type.
*/}}
{{- define "lbd.repository" -}}
  {{- $repository := .Values.image.repository -}}
  {{- $registry := (.Values.global | default dict).imageRegistry -}}
  {{- if and $registry (kindIs "string" $registry) -}}
    {{- $prefix := print (trimSuffix "/" $registry) "/" -}}
    {{- if not (hasPrefix $prefix $repository) -}}
      {{- $repository = print $prefix (regexReplaceAll `^(?i:localhost|[^/]*[.:][^/]*)/` $repository "") -}}
    {{- end -}}
  {{- end -}}
  {{- $repository -}}
{{- end -}}

{{/* The part of the pod spec that all of the chart's pods share. An imported image may be only on the selected nodes. */}}
{{- define "lbd.podSpec" -}}
{{- $platform := list
  (dict "key" "kubernetes.io/os" "operator" "In" "values" (list "linux"))
  (dict "key" "kubernetes.io/arch" "operator" "In" "values" (list "amd64" "arm64")) -}}
{{- $affinity := dig "nodeAffinity" dict (.Values.affinity | default dict) | deepCopy -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- /* Any one term selects a node, so each needs the platform. */ -}}
{{- $terms := dig $required "nodeSelectorTerms" (list dict) $affinity -}}
{{- range $terms }}{{ $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $platform) }}{{ end -}}
{{- $_ := set $affinity $required (dict "nodeSelectorTerms" $terms) -}}
# Works without a CNI and without cluster DNS.
hostNetwork: true
dnsPolicy: Default
enableServiceLinks: false
affinity:
  nodeAffinity:
    {{- toYaml $affinity | nindent 4 }}
{{- range $key := list "nodeSelector" "priorityClassName" "imagePullSecrets" }}
{{- if get $.Values $key }}
{{ pick $.Values $key | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* For a single pod that may run on any of the selected nodes. */}}
{{- define "lbd.liveNodeTolerations" -}}
# Not the installer's toleration of all taints: the scheduler could then choose a dead node.
tolerations:
  - operator: Exists
    effect: NoSchedule
  - key: CriticalAddonsOnly
    operator: Exists
  # Matches no taint. It keeps the API server from adding its default toleration for unreachable nodes.
  - key: node.kubernetes.io/unreachable
    value: never
    effect: NoExecute
  {{- range .Values.tolerations }}
  {{- if and .key (ne (.key | default "") "node.kubernetes.io/unreachable") }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end -}}
