# A tag such as v0.1.0 builds, tests, attests and publishes a release. Any other run is a rehearsal, which publishes nothing.
# No job that builds uses a cache, which another run could have altered. No job that publishes runs code of the repository.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  schedule:
    - cron: "17 3 * * 3"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    if: github.event_name == 'push'
    uses: ./.github/workflows/ci.yaml

  notes:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: scripts/dist/notes "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >notes.md
      - uses: actions/upload-artifact@v7
        with:
          name: notes
          path: notes.md

  # The chart and the clients.
  packages:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: ./.github/actions/setup
      - run: make advisories && scripts/dist/build packages
      - run: scripts/dist/test-npm dist/approval-client-*.tgz
      - run: scripts/dist/test-crates
      - run: cargo publish --dry-run --locked --no-verify --package approval-api --package approval-client
      - name: Check that the build left the tree clean
        run: |
          changes=$(git status --porcelain)
          echo "$changes"
          test -z "$changes"
      - uses: actions/upload-artifact@v7
        with:
          name: dist-packages
          path: |
            dist
            !dist/SHA256SUMS

  linux:
    needs: packages
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.100.1-bookworm     # its glibc decides where the programs run, and its Debian is the images' base
      options: --privileged           # `make dist-test` makes networks and mounts
    env:
      ARCH: ${{ matrix.arch }}
      STORAGE_DRIVER: vfs             # buildah's default does not work inside a container
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with:
          name: dist-packages
          path: dist
      - run: scripts/dist/build linux "$ARCH" && make dist-test
      - name: Check that the build left the tree clean
        run: |
          changes=$(git status --porcelain)
          echo "$changes"
          test -z "$changes"
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.arch }}-linux
          path: dist/*${{ matrix.arch }}*

  macos:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: macos-15-intel }
          - { arch: aarch64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: scripts/dist/build macos "$ARCH"
      - run: pipx run --spec dist/approvalctl-*.whl approvalctl --version
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.arch }}-macos
          path: |
            dist
            !dist/SHA256SUMS

  # Before the release, whose notes must not name a package that somebody else owns.
  pypi:
    needs: [ci, notes, linux, macos]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - run: mkdir pypi && mv dist/*.whl dist/approval_client-*.tar.gz pypi
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: pypi

  # Cargo cannot upload a packed crate, so it packs the same commit again. With --no-verify it compiles nothing.
  crates:
    needs: pypi
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write
    env:
      # A crate can have a trusted publisher only once it exists, so the first release needs a token.
      HAS_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN != '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - if: env.HAS_TOKEN != 'true'
        id: auth
        uses: rust-lang/crates-io-auth-action@v1
      - run: cargo publish --locked --no-verify --package approval-api --package approval-client
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token || secrets.CARGO_REGISTRY_TOKEN }}

  npm:
    needs: pypi
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/download-artifact@v8
        with:
          name: dist-packages
          path: dist
      - run: npm publish ./dist/approval-client-*.tgz --ignore-scripts --access public --provenance

  publish:
    needs: [pypi, crates, npm]
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - uses: actions/download-artifact@v8
        with:
          name: notes
      - run: cd dist && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .
      - uses: actions/attest-build-provenance@v4
        with:
          subject-path: dist/*
      - run: buildah login --username "$GITHUB_ACTOR" --password-stdin --authfile ~/.docker/config.json ghcr.io <<<"$GH_TOKEN"
      - name: Push the images, each for both processors
        id: images
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          echo "name=$image" >>"$GITHUB_OUTPUT"
          for variant in "" -dev; do
            buildah manifest create "list$variant"
            for arch in x86_64 aarch64; do
              buildah manifest add "list$variant" "docker-archive:dist/approval-authority-$version-$arch$variant-image.tar"
            done
            buildah manifest push --all --format v2s2 "list$variant" "docker://$image:$version$variant"
            # Asks the registry, because with --digestfile, buildah 1.28.2 and 1.43.0 exit with 0 after a failed push.
            digest=$(skopeo inspect --format '{{.Digest}}' "docker://$image:$version$variant")
            echo "digest$variant=$digest" >>"$GITHUB_OUTPUT"
          done
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.images.outputs.name }}
          subject-digest: ${{ steps.images.outputs.digest }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.images.outputs.name }}
          subject-digest: ${{ steps.images.outputs.digest-dev }}
          push-to-registry: true
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "${GITHUB_REF_NAME#v}" --notes-file notes.md
      # Go finds the versions of a module in a subdirectory by such tags.
      - run: gh api "repos/$GH_REPO/git/refs" -f "ref=refs/tags/clients/go/$GITHUB_REF_NAME" -f "sha=$GITHUB_SHA"
