{{- /* What both pods have in common. */ -}}

{{- define "labels" -}}
app.kubernetes.io/name: approval-authority
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "image" -}}
{{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.Version }}
{{- end }}

{{- define "pod" -}}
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

{{- define "container" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{- define "database" -}}
- name: APPROVAL_AUTHORITY_DATABASE__URL_FILE
  value: /run/database/url
{{- with .Values.database.ca }}
- name: APPROVAL_AUTHORITY_DATABASE__CA
  value: /run/database/{{ . }}
{{- end }}
{{- end }}
