{{- /* Helm renders templates in reverse alphabetical order, so no other template sees a malformed value. */ -}}
{{- if not .Values.image -}}
  {{- fail "image: expected a repository, got an empty key, which deletes the chart's defaults; remove that line" -}}
{{- end -}}
{{- $checks := .Files.Get "generated/checks.json" | fromJson -}}
{{- with include "lbd.checkValue" (dict "value" .Values "checks" $checks "path" "") | trim -}}
  {{- fail . -}}
  {{- /* "helm lint" only logs a failure and continues. It does reject this line, which is not an object. */ -}}
  The values are invalid.
{{- end -}}
