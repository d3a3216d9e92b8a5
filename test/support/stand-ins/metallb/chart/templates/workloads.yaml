# These pods do nothing. The stand-in's speakers run beside them, for as long as the DaemonSet exists.
{{- range $component, $kind := dict "controller" "Deployment" "speaker" "DaemonSet" }}
{{- $labels := dict "app.kubernetes.io/name" "metallb" "app.kubernetes.io/component" $component | toJson }}
---
apiVersion: apps/v1
kind: {{ $kind }}
metadata:
  name: metallb-{{ $component }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      containers:
        - name: {{ $component }}
          # The import recognises the path, and the lab's registry looks only at its last part.
          image: images.test/metallb/{{ $component }}/pause:1
{{- end }}
