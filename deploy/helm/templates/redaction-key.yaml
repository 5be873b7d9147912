{{- with include "approval-authority.redactionSecret" . }}
{{- /* An upgrade keeps the key, because approvals with hidden values match only under the same one. */}}
{{- $existing := dig "data" "key" "" (lookup "v1" "Secret" $.Release.Namespace .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{- include "approval-authority.labels" $ | nindent 4 }}
data:
  key: {{ $existing | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
