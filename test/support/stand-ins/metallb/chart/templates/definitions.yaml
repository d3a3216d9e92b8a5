# MetalLB's CRDs are templates too, so `helm uninstall` deletes them with all their objects.
{{- range $kind := list "IPAddressPool" "L2Advertisement" "BGPAdvertisement" "BGPPeer" "BFDProfile" "Community" }}
{{- $plural := printf "%ss" (lower $kind) | replace "ys" "ies" }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $plural }}.metallb.io
spec:
  group: metallb.io
  scope: Namespaced
  names: { kind: {{ $kind }}, plural: {{ $plural }} }
  versions:
    - name: {{ eq $kind "BGPPeer" | ternary "v1beta2" "v1beta1" }}
      served: true
      storage: true
      schema:
        openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true }
{{- end }}
