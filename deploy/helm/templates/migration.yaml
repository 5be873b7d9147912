{{- $needsCheckpoints := and .Values.evidence.secret .Values.newHistory }}
# Upgrades the schema before the servers of a new version start. It alone has the owner's password.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "approval-authority.fullname" . }}-migrate
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 600
  template:
    metadata:
      labels:
        {{- include "approval-authority.labels" . | nindent 8 }}
        app.kubernetes.io/component: migrate
    spec:
      restartPolicy: Never
      {{- include "approval-authority.pod" . | nindent 6 }}
      containers:
        - name: migrate
          image: {{ include "approval-authority.image" . }}
          {{- if and .Values.newHistory .Values.forceResume }}
          {{- fail "set newHistory and forceResume in separate upgrades, as docs/guides/restore.md describes" }}
          {{- else if and .Values.moved (or .Values.newHistory .Values.forceResume) }}
          {{- fail "moved is for a move that lost nothing; after a restore, set only newHistory" }}
          {{- else if .Values.forceResume }}
          args: [force-resume, --config, /dev/null, --restore, --reason, the restore is complete]
          {{- else }}
          args: [migrate, --config, /dev/null{{ if .Values.newHistory }}, --new-history{{ else if .Values.moved }}, --moved{{ end }}]
          {{- end }}
          env:
            {{- include "approval-authority.database" . | nindent 12 }}
            # A configuration needs a way to authenticate callers. The migration does not read it.
            - name: APPROVAL_AUTHORITY_AUTH__TOKENS__FILE
              value: /nowhere
            - name: APPROVAL_AUTHORITY_POLICY__FILE
              value: /run/policy/policy.toml
            {{- if .Values.evidence.secret }}
            # Events that end approvals get leaves, too. The migration signs nothing, so it does not read the key.
            - name: APPROVAL_AUTHORITY_EVIDENCE__KEY_FILE
              value: /nowhere
            {{- end }}
            {{- if $needsCheckpoints }}
            # It names the namespaces that are newer than the backup. Servers refuse to start without their logs.
            - name: APPROVAL_AUTHORITY_EVIDENCE__CHECKPOINT_FILE
              value: /run/checkpoints/evidence.checkpoints
            {{- end }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext: {{- include "approval-authority.container" . | nindent 12 }}
          volumeMounts:
            - name: database
              mountPath: /run/database
              readOnly: true
            - name: policy
              mountPath: /run/policy
              readOnly: true
            {{- if $needsCheckpoints }}
            - name: checkpoints
              mountPath: /run/checkpoints
              readOnly: true
            {{- end }}
      volumes:
        {{- if $needsCheckpoints }}
        - name: checkpoints
          persistentVolumeClaim:
            claimName: {{ required "set evidence.claim" .Values.evidence.claim }}
        {{- end }}
        - name: policy
          configMap:
            name: {{ include "approval-authority.fullname" . }}-migrate
        - name: database
          secret:
            secretName: {{ .Values.database.ownerSecret }}
            defaultMode: 0440
---
# A configuration needs a policy. The migration gets an empty one, because yours can name files that only the servers have.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "approval-authority.fullname" . }}-migrate
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  policy.toml: |
    version = 1
