# Every change passes the steps of `.ci/run`, here as parallel jobs.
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
    strategy:
      fail-fast: false
      matrix:
        targets: [lint, test docs, test-extended]
    env:
      NEXTEST_PROFILE: ci
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: .tools
          key: ${{ strategy.job-index }}-${{ hashFiles('scripts/tool', 'tools/**') }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: make ${{ matrix.targets }}

  # The server runs only on Linux.
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo test --package approval-cli --package approval-proxy --locked

  # Alone, a crate lacks the features that other crates of the workspace enable.
  crates:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: |
          for crate in api core evidence routes policy display runtime store engine service inbox notify slack ext-authz client cli; do
            cargo check --package "approval-$crate" --locked
          done

  # Builds the stages of the Dockerfile that a release replaces.
  docker:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build --build-arg CARGO_PROFILE_RELEASE_LTO=off --tag approval-authority .
      - run: make image-test IMAGE=approval-authority
