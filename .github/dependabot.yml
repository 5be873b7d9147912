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
    ignore:
      # Held back on purpose: see Cargo.toml.
      - dependency-name: idna_adapter

  - package-ecosystem: npm
    directory: /clients/typescript
    schedule:
      interval: weekly
    versioning-strategy: increase-if-necessary
    groups:
      compatible:
        update-types: [minor, patch]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly
