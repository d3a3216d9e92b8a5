{{/* The checks that values.schema.json cannot express, or not with a useful message. The hosts check the rest. */}}
{{- define "lbd.checkValues" -}}
  {{- $config := .Values.config -}}
  {{- if not (or $config.pool $config.address) -}}
    {{- fail "config: expected at least one pool or address, got none. For example: --set 'config.pool[0].addresses[0]=10.0.0.100-10.0.0.120'" -}}
  {{- end -}}
  {{- range $table := list "pool" "address" -}}
    {{- $names := dict -}}
    {{- range $index, $entry := get $config $table | default list -}}
      {{- $name := $entry.name | default "default" | trim -}}
      {{- if hasKey $names $name }}{{ fail (printf "config.%s[%d].name: expected a unique name, got %q again" $table $index $name) }}{{ end -}}
      {{- $_ := set $names $name true -}}
    {{- end -}}
  {{- end -}}
  {{- include "lbd.checkPools" ($config.pool | default list) -}}
  {{- $listen := dig "metrics" "listen" "" $config | trim -}}
  {{- if and .Values.prometheus.podMonitor.enabled (regexMatch `^(127\.|\[::1\])` $listen) -}}
    {{- fail (printf "config.metrics.listen: expected an address that Prometheus can reach, because prometheus.podMonitor is enabled, got %q" $listen) -}}
  {{- end -}}
{{- end -}}

{{/* Refuses IPv4 prefixes with host bits, reversed ranges and overlaps. Templates have no 128-bit numbers for IPv6. */}}
{{- define "lbd.checkPools" -}}
  {{- $byFirst := dict -}}
  {{- range $index, $pool := . -}}
    {{- range $key := list "addresses" "exclude" "subnets" -}}
      {{- range $position, $text := get $pool $key | default list -}}
        {{- $ips := list -}}
        {{- range regexFindAll `\d+(\.\d+){3}` (ternary "" $text (contains ":" $text)) 2 -}}
          {{- $ip := 0 -}}
          {{- range splitList "." . }}{{ $ip = add (mul $ip 256) (atoi .) }}{{ end -}}
          {{- $ips = append $ips $ip -}}
        {{- end -}}
        {{- if $ips -}}
          {{- $where := printf "config.pool[%d].%s[%d]" $index $key $position -}}
          {{- $size := 1 -}}
          {{- if contains "/" $text -}}
            {{- range until (splitList "/" $text | last | trim | atoi | sub 32 | int) }}{{ $size = mul $size 2 }}{{ end -}}
          {{- end -}}
          {{- if mod (first $ips) $size }}{{ fail (printf "%s: expected a prefix without host bits, got %q" $where $text) }}{{ end -}}
          {{- if gt (first $ips) (last $ips) }}{{ fail (printf "%s: expected the lower address first, got %q" $where $text) }}{{ end -}}
          {{- if eq $key "addresses" -}}
            {{- $range := dict "first" (first $ips) "end" (add (last $ips) $size) "where" $where "text" $text -}}
            {{- $_ := set $byFirst (printf "%010d %s" (first $ips) $where) $range -}}
          {{- end -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- $previous := dict "end" 0 -}}
  {{- range $byFirst -}}
    {{- if lt .first $previous.end -}}
      {{- fail (printf "%s: expected each address once, got %q, which overlaps %q in %s" .where .text $previous.text $previous.where) -}}
    {{- end -}}
    {{- $previous = . -}}
  {{- end -}}
{{- end -}}
