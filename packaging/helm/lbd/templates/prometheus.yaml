{{- $object := dict "root" . "name" "lbd" "namespace" .Release.Namespace "component" "monitoring" }}
{{- $monitor := (.Values.prometheus).podMonitor | default dict }}
{{- if $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "lbd.metadata" (set $object "labels" $monitor.labels) }}
spec:
  selector:
    matchLabels:
      {{- include "lbd.selectorLabels" "installer" | nindent 6 }}
  podMetricsEndpoints:
    # The pod declares no port, because with hostNetwork the scheduler would reserve it on the node, and evict pods that also declare it.
    # Prometheus then discovers one target for each container, and the relabelings give it the address of the host's lbd.
    - path: /metrics
      interval: {{ $monitor.interval | default "30s" }}
      relabelings:
        - action: keep
          sourceLabels: [__meta_kubernetes_pod_container_name]
          regex: installer
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_host_ip]
          regex: "([^:]+)"
          targetLabel: __address__
          replacement: "${1}:{{ include "lbd.metricsPort" . }}"
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_host_ip]
          regex: "(.*:.*)"
          targetLabel: __address__
          replacement: "[${1}]:{{ include "lbd.metricsPort" . }}"
        # The alerts group hosts by their target labels. With the pod's name among them, one incident would fire an alert for each host.
        - action: labeldrop
          regex: pod|container
        - action: replace
          targetLabel: job
          replacement: lbd
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: instance
        {{- range $monitor.relabelings }}
        - {{ toJson . }}
        {{- end }}
      {{- with $monitor.metricRelabelings }}
      metricRelabelings: {{ toJson . }}
      {{- end }}
{{- end }}
{{- if ((.Values.prometheus).rules).enabled }}
{{- $disabled := .Values.prometheus.rules.disabled | default dict }}
{{- $alerts := .Files.Get "generated/alerts.yaml" | fromYaml }}
{{- range $alerts.groups }}
  {{- $rules := list }}
  {{- range .rules }}{{ if not (get $disabled .alert) }}{{ $rules = append $rules . }}{{ end }}{{ end }}
  {{- $_ := set . "rules" $rules }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "lbd.metadata" (set $object "labels" .Values.prometheus.rules.labels) }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
