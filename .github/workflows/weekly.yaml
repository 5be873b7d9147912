# The test targets that are too slow for every change. The release workflow runs `make dist-test` every week.
name: weekly
on:
  schedule:
    - cron: "41 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test-weekly
          - make agent-test
          - make deep-models
          - make failover
          - make fuzz
          - make mutants
          - make bench
          # The newest PostgreSQL. All other jobs use 15, the oldest that we support.
          - postgres=$(scripts/tool postgres-conda) && make test PG_BIN="$(dirname "$postgres")"
          # The query plans, on ten million approvals.
          - export BENCH_DATABASE=/tmp/full && make bench ARGS="-- full 10000000" && make test ARGS=no_statement_reads_too_much_of_millions
          # The memory limits, with the allocator of releases.
          - PG_BIN=$(scripts/tool postgres) cargo test --locked --features jemalloc --tests -- --ignored abuse unread thousands_of_waiting_calls
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.1-bookworm
      options: --privileged           # the Codex sandbox and `make failover` create namespaces
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0              # the weekly tests build commits from this repository
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}

  # These start containers, so they run on the host.
  deployments:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: docker build --build-arg CARGO_PROFILE_RELEASE_LTO=off --tag approval-authority .
      - run: make compose-test
      # `make systemd-test` would link the server with this host's glibc, which is newer than that of the Debian it boots.
      - run: docker cp "$(docker create approval-authority):/usr/local/bin/approval-authority" "$RUNNER_TEMP"
      - run: scripts/apt-install debian-archive-keyring debootstrap systemd-container
      - run: sudo env "PATH=$PATH" scripts/test-systemd "$RUNNER_TEMP/approval-authority"
