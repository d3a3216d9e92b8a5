{{- $object := dict "root" . "name" "lbd" "namespace" .Release.Namespace "component" "monitoring" }}
{{- if .Values.prometheus.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "lbd.metadata" (set $object "labels" .Values.prometheus.podMonitor.labels) }}
spec:
  selector:
    matchLabels:
      {{- include "lbd.selectorLabels" "installer" | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      # The alerts need a sample at least once a minute.
      interval: 30s
      relabelings:
        # The alerts group hosts by their target labels. With the pod's name among them, one incident would fire an alert for each host.
        - action: labeldrop
          regex: pod|container|endpoint
        - action: replace
          targetLabel: job
          replacement: lbd
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: instance
{{- end }}
{{- if .Values.prometheus.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "lbd.metadata" (set $object "labels" .Values.prometheus.rules.labels) }}
spec:
  {{- .Files.Get "generated/alerts.yaml" | trim | nindent 2 }}
{{- end }}
