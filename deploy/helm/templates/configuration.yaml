apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
data:
  approval-authority.toml: {{ .Values.config | toJson }}
  policy.toml: {{ required "set policy, with --set-file policy=policy.toml" .Values.policy | toJson }}
