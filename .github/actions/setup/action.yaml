name: setup
description: Installs Go, Node.js, Python and micromamba
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
        package-manager-cache: false
    - uses: actions/setup-go@v7
      with:
        go-version-file: clients/go/go.mod
        cache: false
    - uses: actions/setup-python@v7
      with:
        python-version-file: .python-version
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - run: git config --global --add safe.directory "$PWD"
      shell: bash
