# Builds, publishes and signs a release when a version's tag is pushed. docs/internals/release.md lists the variables.
name: release
on:
  push:
    tags: ["v*"]
  # Builds and starts the release, and publishes nothing.
  workflow_dispatch:
permissions:
  contents: read
concurrency: release-${{ github.ref }}
defaults:
  run:
    shell: bash
env:
  REGISTRY: ${{ vars.RELEASE_REGISTRY }}

jobs:
  build:
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    timeout-minutes: 180
    steps:
      - name: Require a registry
        run: ': "${REGISTRY:?set the variable RELEASE_REGISTRY to HOST/PATH}"'
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - name: Install the cross-compiler
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes --no-install-recommends crossbuild-essential-arm64
          rustup target add aarch64-unknown-linux-gnu
      - name: Make the release
        run: |
          tag=()
          [ "$GITHUB_EVENT_NAME" != push ] || tag=(--tag "$GITHUB_REF_NAME")
          HELM=helm scripts/release --out target/files --registry "$REGISTRY" "${tag[@]}"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/files
          compression-level: 0
          if-no-files-found: error

  # The build cannot run the executable that it cross-compiled.
  start:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - name: Publish and consume a message in the image
        run: |
          sudo apt-get update
          sudo apt-get install --yes podman
          podman run --detach --name geminga --network none --workdir /tmp "oci-archive:$(echo geminga-*-image.tar)" standalone
          trap 'podman logs geminga' EXIT
          timeout 60 sh -c 'until podman exec geminga geminga topic create orders; do sleep 1; done'
          echo hello | podman exec --interactive geminga geminga produce orders
          podman exec geminga geminga consume orders -s billing --from earliest -n 1 | grep hello

  publish:
    if: github.event_name == 'push'
    needs: start
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
      packages: write
      # Signatures and PyPI use the workflow's identity, so there is no key to keep.
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: release
          path: target/files
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - uses: sigstore/cosign-installer@v4.0.0
        with:
          cosign-release: v3.0.4
      - name: Log in to the registry
        env:
          LOGIN: ${{ vars.RELEASE_USER }}
          # The workflow's token goes to the registry only if the variable asks for that.
          PASSWORD: ${{ vars.RELEASE_USER == 'github-actions' && github.token || secrets.RELEASE_PASSWORD }}
        run: |
          : "${LOGIN:?set the variable RELEASE_USER}" "${PASSWORD:?set the secret RELEASE_PASSWORD}"
          docker login --username "$LOGIN" --password-stdin "${REGISTRY%%/*}" <<<"$PASSWORD"
      - name: Push and sign
        run: HELM=helm scripts/packaging/publish target/files "$REGISTRY" | tee target/digests
      - name: Create the release's page
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          { awk '/^## /{section++; next} section == 1' CHANGELOG.md && echo '### Digests' && sed 's/^/    /' target/digests; } >target/notes
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file target/notes target/files/*
          install -D -t target/wheel target/files/*.whl
      - if: vars.RELEASE_PYPI == 'true'
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: target/wheel
