# Every change passes `.ci/run`. A tag such as v0.1.0 also builds, signs and publishes a release.
name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      # The tests get Gitea, SeaweedFS and their clients from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: .tools
          key: ${{ hashFiles('scripts/tool') }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: bash .ci/run

  # A release is built with LTO, and without a cache that another run could have altered.
  dist:
    if: startsWith(github.ref, 'refs/tags/v')
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      options: --privileged           # `make dist-test` makes networks and mounts
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - run: git config --global --add safe.directory "$PWD"
      - run: make advisories dist dist-test
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # The server runs only on Linux.
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install 1.95.0 --profile minimal && rustup default 1.95.0
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo test --package approval-cli --locked

  # Compiles with the minimum supported Rust version, as declared in Cargo.toml.
  msrv:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --workspace --all-targets --locked
          # Alone, a crate lacks the features that other crates of the workspace enable.
          for crate in api core runtime store engine client cli; do cargo "+$version" check --package "approval-$crate" --locked; done

  # Builds the Dockerfile, which the image of a release does not need.
  docker:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: docker build --build-arg CARGO_PROFILE_RELEASE_LTO=off --tag approval-authority .
      - run: make image-test IMAGE=approval-authority

  # Only this job can publish, and it runs no code of the repository.
  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [check, dist, macos]
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@v3
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: dist/SHA256SUMS
      - run: cosign sign-blob --yes --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS
      - name: Push and sign the image
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          cosign login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          skopeo copy --digestfile digest "docker-archive:dist/approval-authority-$version-image.tar:approval-authority:$version" "docker://$image:$version"
          cosign sign --yes "$image@$(cat digest)"
      - run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
