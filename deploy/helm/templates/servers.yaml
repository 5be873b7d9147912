{{- $redactionSecret := include "approval-authority.redactionSecret" . }}
{{- $secrets := merge (dict "database" .Values.database.secret "tokens" .Values.tokens.secret "tls" .Values.tls.secret "evidence" .Values.evidence.secret) .Values.secrets (dict "generated-redaction-key" $redactionSecret) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: &labels
      {{- include "approval-authority.labels" . | nindent 6 }}
      app.kubernetes.io/component: server
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels: *labels
      annotations:
        # The servers restart if it changes.
        checksum/configuration: {{ include (print .Template.BasePath "/configuration.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "approval-authority.fullname" . }}
      {{- include "approval-authority.pod" . | nindent 6 }}
      # 5 s for callers to notice the shutdown, 10 s of server.drain_grace, and a margin.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      containers:
        - name: server
          image: {{ include "approval-authority.image" . }}
          args: [serve]
          env:
            {{- include "approval-authority.database" . | nindent 12 }}
            - name: APPROVAL_AUTHORITY_SERVER__LISTEN
              value: 0.0.0.0:50051
            - name: APPROVAL_AUTHORITY_ADMIN__LISTEN
              value: 0.0.0.0:9464
            - name: APPROVAL_AUTHORITY_POLICY__FILE
              value: policy.toml
            {{- if .Values.tokens.secret }}
            - name: APPROVAL_AUTHORITY_AUTH__TOKENS__FILE
              value: /run/tokens/tokens.toml
            {{- end }}
            {{- if .Values.tls.secret }}
            - name: APPROVAL_AUTHORITY_SERVER__TLS__CERT
              value: /run/tls/tls.crt
            - name: APPROVAL_AUTHORITY_SERVER__TLS__KEY
              value: /run/tls/tls.key
            {{- else }}
            - name: APPROVAL_AUTHORITY_SERVER__ALLOW_PLAINTEXT
              value: "true"
            {{- end }}
            {{- if .Values.evidence.secret }}
            - name: APPROVAL_AUTHORITY_EVIDENCE__KEY_FILE
              value: /run/evidence/evidence.key
            - name: APPROVAL_AUTHORITY_EVIDENCE__CHECKPOINT_FILE
              value: /run/checkpoints/evidence.checkpoints
            {{- end }}
            {{- if $redactionSecret }}
            - name: APPROVAL_AUTHORITY_PROXY__REDACTION_KEY_FILE
              value: /run/generated-redaction-key/key
            {{- end }}
            {{- with .Values.inbox.host }}
            - name: APPROVAL_AUTHORITY_INBOX__LISTEN
              value: 0.0.0.0:8080
            - name: APPROVAL_AUTHORITY_INBOX__ALLOW_PLAINTEXT
              value: "true"           # the ingress does TLS
            - name: APPROVAL_AUTHORITY_INBOX__PUBLIC_URL
              value: https://{{ . }}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: 50051
            - name: admin
              containerPort: 9464
            {{- if .Values.inbox.host }}
            - name: inbox
              containerPort: 8080
            {{- end }}
          # Neither probe asks the database. So a lost database takes no pod out of service, and a pod that waits for it is not killed.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "approval-authority.container" . | nindent 12 }}
          volumeMounts:
            # Folders, not single files: new contents of folders arrive while the server runs.
            - name: configuration
              mountPath: /etc/approval-authority
              readOnly: true
            {{- if .Values.evidence.secret }}
            - name: checkpoints
              mountPath: /run/checkpoints
            {{- end }}
            {{- range $name, $secret := $secrets }}
            {{- if $secret }}
            - name: {{ $name }}
              mountPath: /run/{{ $name }}
              readOnly: true
            {{- end }}
            {{- end }}
      volumes:
        - name: configuration
          configMap:
            name: {{ include "approval-authority.fullname" . }}
        {{- if .Values.evidence.secret }}
        - name: checkpoints
          persistentVolumeClaim:
            claimName: {{ required "set evidence.claim" .Values.evidence.claim }}
        {{- end }}
        {{- range $name, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $name }}
          secret:
            secretName: {{ $secret }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
---
# The servers may do nothing in the cluster, and get no token for it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "approval-authority.fullname" . }}
  labels: {{- include "approval-authority.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "approval-authority.labels" . | nindent 6 }}
      app.kubernetes.io/component: server
