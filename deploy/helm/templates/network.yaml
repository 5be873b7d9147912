# Headless: gRPC clients keep their connections, so they must see the pods to spread their calls.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
  {{- with .Values.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  clusterIP: None
  selector:
    {{- include "approval-authority.labels" . | nindent 4 }}
    app.kubernetes.io/component: server
  ports:
    - name: grpc
      port: 50051
      targetPort: grpc
      appProtocol: grpc
---
# The admin port asks for no credential, so only `admin.allowFrom` may reach it. Probes come from the pod's node, which Kubernetes always allows.
# Outgoing connections (the database, DNS, issuers of JWTs) differ between clusters and are not limited here.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "approval-authority.labels" . | nindent 6 }}
      app.kubernetes.io/component: server
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: grpc
          protocol: TCP
        {{- if .Values.inbox.host }}
        - port: inbox
          protocol: TCP
        {{- end }}
    {{- /* An empty `from` would allow every source. */}}
    {{- with .Values.admin.allowFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - port: admin
          protocol: TCP
    {{- end }}
{{- with .Values.inbox }}
{{- if .host }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "approval-authority.fullname" $ }}-inbox
  labels: {{- include "approval-authority.labels" $ | nindent 4 }}
  {{- with .serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "approval-authority.labels" $ | nindent 4 }}
    app.kubernetes.io/component: server
  ports:
    - name: http
      port: 80
      targetPort: inbox
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "approval-authority.fullname" $ }}-inbox
  labels: {{- include "approval-authority.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .ingressClass }}
  ingressClassName: {{ . }}
  {{- end }}
  tls:
    - hosts: [{{ .host }}]
      {{- with .tlsSecret }}
      secretName: {{ . }}
      {{- end }}
  rules:
    - host: {{ .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "approval-authority.fullname" $ }}-inbox
                port:
                  name: http
{{- end }}
{{- end }}
