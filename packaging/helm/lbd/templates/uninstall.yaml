{{- /*
The Job that removes lbd from the hosts and the cluster: a pre-delete hook, or an ordinary object with "uninstall: true".
"helm template" prints hooks too. So the hook does nothing unless Helm created it and the guard at the end of this file is absent.
*/ -}}
{{- if or .Values.uninstall (not .Values.omitHooks) }}
{{- $isHook := not .Values.uninstall }}
{{- $object := dict "root" . "name" "lbd-uninstall" "namespace" .Release.Namespace "component" "uninstall" }}
{{- $hook := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "argocd.argoproj.io/hook" "Skip" }}
{{- if $isHook }}{{ $_ := set $object "annotations" $hook }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
{{ include "lbd.metadata" $object }}
{{- include "lbd.roles" (set $object "rules" (include "lbd.generated" . | fromYaml).rules.uninstall) }}
{{- /* A Job's pod template is immutable, so a new template needs a new name. */}}
{{- $template := include "lbd.uninstallPod" . }}
{{- $job := set (omit $object "name") "name" (printf "lbd-uninstall-%s" (sha256sum $template | trunc 10)) }}
{{- if $isHook }}
{{- $_ := set $job "annotations" (merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed") $hook) }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
{{ include "lbd.metadata" $job }}
spec:
  backoffLimit: 0
  {{- if $isHook }}
  # Less than Helm's default timeout, so that a pod that could not start does not uninstall after Helm has given up.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 3600
  {{- end }}
  template:
    {{- $template | nindent 4 }}
{{- /* The explicit uninstall ignores the guard. It renders it so that deleting its objects also deletes a guard that was applied. */}}
{{- $guard := set (omit $object "name") "name" "lbd-uninstall-guard" }}
{{- if $isHook }}{{ $_ := set $guard "annotations" (merge (dict "helm.sh/hook" "post-delete") $hook) }}{{ end }}
---
apiVersion: v1
kind: ConfigMap
{{ include "lbd.metadata" $guard }}
data:
  purpose: While this ConfigMap exists, the chart's pre-delete hook does not uninstall lbd.
{{- end }}

{{- define "lbd.uninstallPod" -}}
metadata:
  labels:
    {{- include "lbd.podLabels" (dict "root" . "component" "uninstall") | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- include "lbd.entries" (list .) | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: lbd-uninstall
  restartPolicy: Never
  {{- /* The Job's token can change the DaemonSet. Root on a control plane node gains nothing from that. */}}
  {{- $spec := include "lbd.podSpec" . | fromYaml }}
  {{- $controlPlane := dict "matchExpressions" (list (dict "key" "node-role.kubernetes.io/control-plane" "operator" "Exists")) }}
  {{- $_ := merge $spec.affinity.nodeAffinity (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "preference" $controlPlane))) }}
  {{- toYaml $spec | nindent 2 }}
  {{- include "lbd.liveNodeTolerations" . | nindent 2 }}
  containers:
    - name: uninstall
      {{- include "lbd.image" . | nindent 6 }}
      command: [lbd]
      args: [installer, uninstall]
      env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        {{- with .Values.apiServer }}
        - name: LBD_API_SERVER
          value: {{ quote . }}
        {{- end }}
        {{- with include "lbd.keySecret" . }}
        - name: LBD_KEY_SECRET
          value: {{ quote . }}
        {{- end }}
        {{- if .Values.clearVipsOnUninstall }}
        - name: LBD_CLEAR_VIPS
          value: "true"
        {{- end }}
        {{- if not .Values.uninstall }}
        - name: JOB_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['job-name']
        {{- end }}
      {{- with .Values.resources }}
      resources:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
        seccompProfile:
          type: RuntimeDefault
      volumeMounts:
        - name: tmp
          mountPath: /tmp
  volumes:
    - name: tmp
      emptyDir: {}
{{- end }}
