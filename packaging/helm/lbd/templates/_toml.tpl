{{/*
Writes a table as TOML. Helm's toToml would write every integer as a float.
Arguments: "table", and "path" with the keys that lead to it.
*/}}
{{- define "lbd.toml.table" -}}
  {{- $nested := list -}}
  {{- range $key := include "lbd.toml.keys" . | fromJsonArray -}}
    {{- $value := get $.table $key -}}
    {{- if or (kindIs "map" $value) (and (kindIs "slice" $value) $value (kindIs "map" (first $value))) -}}
      {{- $nested = append $nested $key -}}
    {{- else -}}
      {{- printf "%s = %s\n" (include "lbd.toml.key" $key) (include "lbd.toml.value" $value) -}}
    {{- end -}}
  {{- end -}}
  {{- range $key := $nested -}}
    {{- $value := get $.table $key -}}
    {{- $path := append $.path (include "lbd.toml.key" $key) -}}
    {{- $isTable := kindIs "map" $value -}}
    {{- range $table := ternary (list $value) $value $isTable -}}
      {{- printf (ternary "\n[%s]\n" "\n[[%s]]\n" $isTable) (join "." $path) -}}
      {{- include "lbd.toml.table" (dict "table" $table "path" $path) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{/*
The keys of a table in the order to write them, as JSON: "name" first, then alphabetically.
In node_interfaces the first matching pattern applies, but Helm does not keep the order of keys. So a pattern is written before
every pattern that includes it: more literal characters first, then more "?", then fewer "*".
*/}}
{{- define "lbd.toml.keys" -}}
  {{- $ranked := dict -}}
  {{- range $key, $_ := .table -}}
    {{- $rank := ternary "0" "1" (eq $key "name") -}}
    {{- if eq (join "." $.path) "pool.node_interfaces" -}}
      {{- $stars := len (regexFindAll `\*` $key -1) -}}
      {{- $marks := len (regexFindAll `\?` $key -1) -}}
      {{- $literals := sub (len $key) (add $stars $marks) -}}
      {{- $rank = ternary "0" (printf "1%03d%03d%03d" (sub 999 $literals) (sub 999 $marks) $stars) (eq (add $stars $marks) 0) -}}
    {{- end -}}
    {{- $_ := set $ranked (print $rank $key) $key -}}
  {{- end -}}
  {{- $keys := list -}}
  {{- range $ranked }}{{ $keys = append $keys . }}{{ end -}}
  {{- toJson $keys -}}
{{- end -}}

{{- define "lbd.toml.key" -}}
  {{- if regexMatch `^[A-Za-z0-9_-]+$` . }}{{ . }}{{ else }}{{ include "lbd.toml.value" . }}{{ end -}}
{{- end -}}

{{/*
JSON's numbers, booleans and strings are valid TOML. This also escapes the characters that TOML or YAML forbid and JSON allows,
and "<", because Helm deletes the text "<no value>" from its output.
*/}}
{{- define "lbd.toml.value" -}}
  {{- if kindIs "slice" . -}}
    {{- $items := list -}}
    {{- range . }}{{ $items = append $items (include "lbd.toml.value" .) }}{{ end -}}
    [{{ join ", " $items }}]
  {{- else -}}
    {{- $text := toRawJson . | replace "<" `\u003c` | replace "\x7f" `\u007f` -}}
    {{- range regexFindAll `[\x{80}-\x{9f}\x{feff}\x{fffe}\x{ffff}]` $text -1 -}}
      {{- $text = replace . (printf "%+q" . | trimAll `"`) $text -}}
    {{- end -}}
    {{- $text -}}
  {{- end -}}
{{- end -}}
