{{- $rules := get (include "lbd.generated" . | fromYaml).rules (ternary "installer" "installerWithSecret" (empty .Values.existingSecret)) }}
{{- $resolved := include "lbd.resolvedConfig" . | fromJson }}
{{- range $resolved.secrets }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "get") "resourceNames" (list .name) "namespace" .namespace) }}
{{- end }}
{{- $object := dict "root" . "name" "lbd-installer" "namespace" .Release.Namespace "component" "installer" }}
{{- $hasAppArmorField := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- $uninstall := .Values.uninstall | default false -}}
apiVersion: v1
kind: ServiceAccount
{{ include "lbd.metadata" $object }}
{{- include "lbd.roles" (set $object "rules" (uniq $rules)) }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ include "lbd.metadata" $object }}
spec:
  selector:
    matchLabels:
      {{- include "lbd.selectorLabels" "installer" | nindent 6 }}
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: {{ ternary "100%" .Values.maxUnavailable $uninstall | toJson }}
  template:
    metadata:
      labels:
        {{- include "lbd.podLabels" $object | nindent 8 }}
      annotations:
        # lbd applies the ConfigMap's other tables without a restart.
        checksum/config: {{ $resolved.config.virtual | default dict | toJson | sha256sum | quote }}
        {{- if not $hasAppArmorField }}
        container.apparmor.security.beta.kubernetes.io/installer: unconfined
        {{- end }}
        {{- with .Values.podAnnotations }}{{ include "lbd.entries" (list .) | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: lbd-installer
      # The pod has nothing to finish, and misses a SIGTERM that arrives while it starts.
      terminationGracePeriodSeconds: 3
      {{- include "lbd.podSpec" . | nindent 6 }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: installer
          {{- include "lbd.image" . | nindent 10 }}
          command: [lbd]
          args: [installer, {{ ternary "remove" "install" $uninstall }}]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: LBD_HOST_CONFIG
              value: {{ include "lbd.hostConfig" . | quote }}
            {{- with $resolved.secrets }}
            - name: LBD_SECRET_FILES
              value: {{ toJson . | quote }}
            {{- end }}
            {{- with .Values.apiServer }}
            - name: LBD_API_SERVER
              value: {{ quote . }}
            {{- end }}
            {{- with include "lbd.keySecret" . }}
            - name: LBD_KEY_SECRET
              value: {{ quote . }}
            {{- end }}
            {{- if .Values.omitWorkarounds }}
            - name: LBD_OMIT_WORKAROUNDS
              value: "true"
            {{- end }}
          readinessProbe:
            exec:
              command: [lbd, installer, ready]
            periodSeconds: 10
            timeoutSeconds: 9
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [SYS_CHROOT, DAC_OVERRIDE]
            seccompProfile:
              type: RuntimeDefault
            # The default profiles of AppArmor and SELinux deny access to systemd's D-Bus API.
            seLinuxOptions:
              type: spc_t
            {{- if $hasAppArmorField }}
            appArmorProfile:
              type: Unconfined
            {{- end }}
          volumeMounts:
            - name: host
              mountPath: /host
              readOnly: true
              mountPropagation: HostToContainer
            - name: state
              mountPath: /var/lib/lbd-installer
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: host
          hostPath:
            path: /
            type: Directory
        - name: state
          hostPath:
            path: /var/lib/lbd-installer
            type: DirectoryOrCreate
        - name: tmp
          emptyDir: {}
