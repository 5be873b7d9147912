{{- /* What both pods have in common. Templates are global, so a parent chart would replace any without the prefix. */ -}}

{{- /* A dependency shares its release with the parent, whose objects may have the release's name. */ -}}
{{- define "approval-authority.fullname" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride }}
{{- else if .Chart.IsRoot }}
{{- .Release.Name }}
{{- else }}
{{- .Release.Name }}-{{ lower .Chart.Name }}
{{- end }}
{{- end }}

{{- define "approval-authority.labels" -}}
app.kubernetes.io/name: approval-authority
app.kubernetes.io/instance: {{ include "approval-authority.fullname" . }}
{{- end }}

{{- define "approval-authority.image" -}}
{{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.Version }}
{{- end }}

{{- define "approval-authority.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false             # their variables could share our prefix
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{- define "approval-authority.container" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{- define "approval-authority.database" -}}
- name: APPROVAL_AUTHORITY_DATABASE__URL_FILE
  value: /run/database/url
{{- with .Values.database.ca }}
- name: APPROVAL_AUTHORITY_DATABASE__CA
  value: /run/database/{{ . }}
{{- end }}
{{- end }}

{{- /* The Secret with the generated redaction key. Empty if the values name a key of their own. */ -}}
{{- define "approval-authority.redactionSecret" -}}
{{- $isInConfig := regexMatch "(?m)^[^#\n]*redaction_key_file" .Values.config }}
{{- if not (or $isInConfig (contains "PROXY__REDACTION_KEY_FILE" (toJson .Values.env))) }}
{{- include "approval-authority.fullname" . }}-redaction-key
{{- end }}
{{- end }}
