# Every change passes `.ci/run`.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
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

  # The server runs only on Linux.
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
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
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --workspace --all-targets --locked
          # Alone, a crate lacks the features that other crates of the workspace enable.
          for crate in api core runtime store engine client cli; do cargo "+$version" check --package "approval-$crate" --locked; done

  # Builds the stages of the Dockerfile that a release replaces.
  docker:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build --build-arg CARGO_PROFILE_RELEASE_LTO=off --tag approval-authority .
      - run: make image-test IMAGE=approval-authority
