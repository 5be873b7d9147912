# Tests the agent frameworks that download more than 1 GB, which is too slow for every change.
name: agents
on:
  schedule:
    - cron: "41 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  agent-test:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      options: --privileged           # the Codex sandbox creates namespaces
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      # The tests get the Temporal server, and the Node.js for the coding agents, from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: make agent-test
