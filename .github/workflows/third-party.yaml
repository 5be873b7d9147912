# Runs `make test-weekly` for a change to the code that those tests cover. `scripts/test` lists them.
name: third-party
on:
  pull_request:
    paths:
      - .cargo/config.toml
      - Cargo.toml
      - clients/**
      - crates/display/src/export.rs
      - crates/engine/src/auth/jwks/**
      - crates/routes/**
      - crates/limits/**
      - crates/runtime/**
      - crates/store/src/client/**
      - crates/store/src/log/wakeup.rs
      - crates/store/src/schema/migrations.rs
      - docs/guides/pipelines.md
      - docs/guides/proxy.md
      - examples/**
      - extensions/ext-authz/**
      - extensions/inbox/src/pages/export/**
      - extensions/inbox/templates/**
      - extensions/notify/**
      - migrations/**
      - scripts/tool
      - server/Cargo.toml
      - server/src/commands/**
      - src/transport/**
      - tests/security/credentials/jwt/**
      - tests/clients/**
      - tests/examples/**
      - tests/inbox/exports.rs
      - tests/inbox/forms/**
      - tests/notify/**
      - tests/operations/**
      - tests/proxy/**
      - tests/support/**
      - tools/**

permissions:
  contents: read

jobs:
  test:
    env:
      NEXTEST_PROFILE: ci
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0              # the weekly tests build commits from this repository
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make test-weekly
