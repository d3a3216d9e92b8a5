{{/* The checks that values.schema.json cannot express, or not with a useful message. */}}
{{- define "lbd.checkValues" -}}
  {{- $config := .Values.config -}}
  {{- if not (or $config.pool $config.address) -}}
    {{- fail "config: expected at least one pool or address, got none. For example: --set 'config.pool[0].addresses[0]=10.0.0.100-10.0.0.120'" -}}
  {{- end -}}
  {{- $listen := dig "metrics" "listen" "" $config | trim -}}
  {{- if and .Values.prometheus.podMonitor.enabled (regexMatch `^(127\.|\[::1\])` $listen) -}}
    {{- fail (printf "config.metrics.listen: expected an address that Prometheus can reach, because prometheus.podMonitor is enabled, got %q" $listen) -}}
  {{- end -}}
{{- end -}}
