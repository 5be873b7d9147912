# helm install approvals approval-authority-VERSION.tgz --values values.yaml --set-file policy=policy.toml
# Create the Secrets below first. docs/guides/production.md has the steps.

image:
  repository: ""                      # required; the chart of a release names the published image
  tag: ""                             # default: the chart's version
  pullSecrets: []                     # names of Secrets for a private registry

replicas: 2

# The name of the objects. By default it is the release's name, followed by the chart's if this chart is a dependency.
fullnameOverride: ""

# For the servers' pods. Yours are added to these; set one to null to remove it.
podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "9464"
  prometheus.io/path: /metrics

# For the headless Service that callers use.
serviceAnnotations: {}

admin:
  allowFrom: []                       # the NetworkPolicy peers that may reach the admin port, such as Prometheus; by default, only probes can

# Additional environment variables of the servers, such as `- {name: RUST_LOG, value: debug}`.
env: []

# The policy file.
policy: ""                            # required

# Additional approval-authority.toml settings: [auth.jwt], [inbox], [[notify]], limits and so on. The chart generates the settings for the values below.
# It also generates a key for hidden values, unless you set proxy.redaction_key_file here.
config: ""

database:
  secret: approval-authority-database # url: the database URL of the service's login
  ownerSecret: approval-authority-owner # url: the schema owner's database URL, used only for migrations
  ca: ""                              # the key, in both Secrets, of the database's CA certificate

tokens:
  secret: approval-authority-tokens   # tokens.toml; "" if callers have no tokens

tls:
  secret: approval-authority-tls      # tls.crt and tls.key, as cert-manager creates them; "" if a mesh terminates TLS

# Signed proofs of all events; see docs/guides/evidence.md.
evidence:
  secret: ""                          # evidence.key: the key from `approval-authority key new`; "" for no proofs
  claim: ""                           # a PersistentVolumeClaim that all servers can write to; required with a secret

# Set to true for one upgrade after a restore, with no server running. It cancels all open approvals, and stops every namespace. docs/guides/restore.md has the steps.
newHistory: false
# Set to true for one later upgrade, which ends the restore's stops instead of migrating.
forceResume: false
# Set to true for one upgrade after a move that lost nothing, with no server running. It only cancels the open approvals. docs/guides/managed-postgresql.md has the steps.
moved: false

# Additional Secrets, each mounted at /run/NAME, such as `inbox: approval-authority-inbox` for `client_secret_file = "/run/inbox/client-secret"`.
secrets: {}

# The inbox page, where approvers decide. `config` needs an [inbox] with `login` and `client_id`.
inbox:
  host: ""                            # such as approvals.example.com; "" for no page
  ingressClass: ""                    # default: the cluster's
  tlsSecret: ""                       # the certificate for the host; "" if the ingress has its own
  annotations: {}                     # for the Ingress
  serviceAnnotations: {}              # for the page's Service, such as GKE's cloud.google.com/backend-config

# Measured: 27.7 MiB with 256 callers. 10,000 connections need more.
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}
