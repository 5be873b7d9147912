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
      # Raised by hand: see tools/python-build/requirements.in.
      - dependency-name: grpcio-tools

  - package-ecosystem: gomod
    directory: /examples/gin
    schedule:
      interval: weekly
    groups:
      compatible:
        update-types: [minor, patch]

  - package-ecosystem: conda
    directory: /tools
    schedule:
      interval: weekly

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
