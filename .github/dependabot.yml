# The Python and Go clients are not listed: their manifests declare minimum versions, which are raised by hand.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      compatible:
        update-types: [minor, patch]

  - package-ecosystem: npm
    directories: [/clients/typescript, /tools/node-*]
    schedule:
      interval: weekly
    versioning-strategy: increase-if-necessary
    groups:
      compatible:
        update-types: [minor, patch]

  - package-ecosystem: uv
    directories: [/tools/python-*, /tools/wheels]
    schedule:
      interval: weekly
    groups:
      compatible:
        update-types: [minor, patch]
    ignore:
      # Held back on purpose: see tools/python-build/requirements.in.
      - dependency-name: grpcio-tools

  - package-ecosystem: gomod
    directory: /examples/gin
    schedule:
      interval: weekly
    groups:
      patches:
        update-types: [patch]
    ignore:
      # A minor version can require a newer Go than the client does.
      - dependency-name: "*"
        update-types: [version-update:semver-major, version-update:semver-minor]

  - package-ecosystem: conda
    directory: /tools
    schedule:
      interval: weekly
    ignore:
      # Held back on purpose: see tools/environment.yml.
      - dependency-name: go-nocgo

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly
