{{- /*
The pod that makes "helm --wait" fail if lbd refuses the configuration. A hook would also wait without that flag.
The explicit uninstall renders it without a pod, so that deleting its objects deletes these too.
*/ -}}
{{- $object := dict "root" . "name" "lbd-config-check" "namespace" .Release.Namespace "component" "config-check" -}}
apiVersion: v1
kind: ServiceAccount
{{ include "lbd.metadata" $object }}
{{- include "lbd.roles" (set $object "rules" (include "lbd.generated" . | fromYaml).rules.configCheck) }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "lbd.metadata" $object }}
spec:
  replicas: {{ if .Values.uninstall }}0{{ else }}1{{ end }}
  revisionHistoryLimit: 0
  # No deadline: a change may have to wait for a long rollout.
  progressDeadlineSeconds: 2147483647
  selector:
    matchLabels:
      {{- include "lbd.selectorLabels" "config-check" | nindent 6 }}
  # Helm 3 does not wait for the pods that may be unavailable, and "Recreate" would wait for an old pod on a dead node.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        {{- include "lbd.podLabels" $object | nindent 8 }}
      annotations:
        checksum/config: {{ include "lbd.resolvedConfig" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ include "lbd.entries" (list .) | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: lbd-config-check
      terminationGracePeriodSeconds: 3
      {{- include "lbd.podSpec" . | nindent 6 }}
      {{- include "lbd.liveNodeTolerations" . | nindent 6 }}
      containers:
        - name: config-check
          {{- include "lbd.image" . | nindent 10 }}
          command: [lbd]
          args: [installer, config-check]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # An emptyDir would stop "kubectl drain".
            - name: TMPDIR
              value: /dev/shm
            {{- with .Values.apiServer }}
            - name: LBD_API_SERVER
              value: {{ quote . }}
            {{- end }}
          # Unlike a readiness probe, it stops running once it has succeeded.
          startupProbe:
            exec:
              command: [lbd, installer, ready]
            periodSeconds: 5
            timeoutSeconds: 9
            failureThreshold: 1000000
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          # Only root can read kubelet's kubeconfig, whose server works before kube-proxy or Cilium runs.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [DAC_OVERRIDE]
            seccompProfile:
              type: RuntimeDefault
            seLinuxOptions:
              type: spc_t
          volumeMounts:
            - name: host
              mountPath: /host
              readOnly: true
              mountPropagation: HostToContainer
      volumes:
        - name: host
          hostPath:
            path: /
            type: Directory
