# Programs from conda-forge. `scripts/tool` installs each one by itself, when it is first needed.
channels:
  - conda-forge
  - nodefaults
dependencies:
  - actionlint=1.7.12
  - biome=2.4.10
  - caddy=2.11.2
  - cargo-deny=0.19.0
  - cargo-machete=0.9.1
  - cargo-nextest=0.9.132
  - etcd=3.4.16
  - gitea=1.25.5
  # The oldest Go that the client supports.
  - go-nocgo=1.25.10
  - grpcurl=1.9.3
  - kubernetes-client=1.34.3
  - kubernetes-helm=4.2.0
  - kubernetes-server=1.34.3
  - lychee=0.23.0
  - mdbook=0.5.2
  - mdbook-mermaid=0.17.0
  - nodejs=24.16.0
  - ntfy=2.21.0
  - opentofu=1.11.5
  - postgresql=18.6
  - rclone=1.73.3
  - ruff=0.16.9
  - seaweedfs=4.18
  - shellcheck=0.11.0
  - tea=0.12.0
  - temporalio-cli=1.7.0
  - traefik=3.7.1
  - vault=2.0.1
