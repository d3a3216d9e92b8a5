{{- /* lbd's own objects. The hosts need them for as long as they run, so only the uninstall Job deletes them. */ -}}
{{- if not .Values.uninstall }}
{{- include "lbd.checkValues" . }}
{{- $generated := include "lbd.generated" . | fromYaml }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- $object := dict "root" . "name" "lbd" "namespace" "kube-system" "component" "host" "annotations" $keep }}
apiVersion: v1
kind: ConfigMap
{{ include "lbd.metadata" $object }}
data:
  lbd.toml: |
    {{- include "lbd.sharedConfig" . | trim | nindent 4 }}
---
# The installers add the gossip key. Without a "data" field here, upgrades, rollbacks and GitOps tools leave it alone.
# It exists even with existingSecret, because Helm 3 cannot roll back to an object that it has kept.
apiVersion: v1
kind: Secret
{{ include "lbd.metadata" (merge (dict "name" "lbd-generated-key") $object) }}
type: Opaque
---
apiVersion: v1
kind: ServiceAccount
{{ include "lbd.metadata" $object }}
automountServiceAccountToken: false
{{- include "lbd.roles" (set $object "rules" $generated.rules.lbd) }}
{{- if dig "egress" "enabled" false .Values.config }}
{{- include "lbd.roles" (merge (dict "name" "lbd-egress" "account" "lbd" "rules" $generated.rules.egress) $object) }}
{{- end }}
{{- end }}
