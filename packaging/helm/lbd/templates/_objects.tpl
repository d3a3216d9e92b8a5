{{/*
The metadata of an object. Arguments: "root", "name", "component", and optionally "namespace", "annotations" and "labels".
*/}}
{{- define "lbd.metadata" -}}
  {{- $labels := include "lbd.selectorLabels" .component | fromYaml -}}
  {{- $_ := set $labels "app.kubernetes.io/instance" .root.Release.Name -}}
  {{- $_ := set $labels "app.kubernetes.io/managed-by" .root.Release.Service -}}
  {{- $metadata := dict "name" .name "labels" (merge dict (.labels | default dict) $labels) -}}
  {{- with .namespace }}{{ $_ := set $metadata "namespace" . }}{{ end -}}
  {{- with .annotations }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
  {{- toYaml (dict "metadata" $metadata) -}}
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
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy | default "IfNotPresent" }}
{{- end -}}

{{/* The part of the pod spec that the installer and the uninstall Job share. An imported image may be only on the selected nodes. */}}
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
