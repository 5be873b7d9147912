# helm install approvals approval-authority-VERSION.tgz --values values.yaml --set-file policy=policy.toml
# The Secrets below must be there first. docs/production.md has the steps.

image:
  repository: ""                      # required
  tag: ""                             # the chart's version
  pullSecrets: []                     # names of Secrets for a private registry

replicas: 2

# The policy file.
policy: ""                            # required

# More of approval-authority.toml: [auth.jwt], [inbox], [[notify]], limits and so on. The chart sets the keys that belong to what is below.
config: ""

database:
  secret: approval-authority-database # url: the database URL of the service's login
  ownerSecret: approval-authority-owner # url: that of the schema's owner, for the migration alone
  ca: ""                              # the key, in both Secrets, of the authority of the database's certificate

tokens:
  secret: approval-authority-tokens   # tokens.toml; "" if callers have no tokens

tls:
  secret: approval-authority-tls      # tls.crt and tls.key, as cert-manager makes them; "" if a mesh does TLS

# Proofs of all events; docs/evidence.md says more.
evidence:
  secret: ""                          # evidence.key: the key of `approval-authority key new`; "" for no proofs
  claim: ""                           # a PersistentVolumeClaim that all servers can write to; required with a secret

# true for one upgrade after a restore, while no server runs: it ends all open approvals. docs/runbook.md has the steps.
newHistory: false
# With newHistory: start with every namespace stopped, because the backup lacks the latest stops.
startStopped: false

# More Secrets, each mounted at /run/NAME, such as `inbox: approval-authority-inbox` for `client_secret_file = "/run/inbox/client-secret"`.
secrets: {}

# The page on which people decide. `config` needs an [inbox] with `login` and `client_id`.
inbox:
  host: ""                            # such as approvals.example.com; "" for no page
  ingressClass: ""                    # the cluster's default
  tlsSecret: ""                       # the certificate for the host; "" if the ingress has its own
  annotations: {}                     # of the Ingress

# 27.7 MiB were measured with 256 callers; 10,000 connections take more.
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}
