{{- $dashboard := (.Values.grafana | default dict).dashboard | default dict }}
{{- if $dashboard.enabled }}
{{- $labels := mergeOverwrite (dict "grafana_dashboard" "1") ($dashboard.labels | default dict) }}
{{- $object := dict "root" . "name" "lbd-dashboard" "component" "monitoring" "labels" $labels "annotations" $dashboard.annotations }}
apiVersion: v1
kind: ConfigMap
{{ include "lbd.metadata" (set $object "namespace" ($dashboard.namespace | default .Release.Namespace)) }}
data:
  lbd.json: |
    {{- .Files.Get "generated/dashboard.json" | trim | nindent 4 }}
{{- end }}
