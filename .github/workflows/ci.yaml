# `.ci/run all` for every push, as parallel jobs: one for the required stages, and one for each other stage.
name: ci
on:
  push:
    branches: ["**"]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.ref_name != github.event.repository.default_branch }}
defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          stages=$(.ci/run jobs | jq --raw-input --null-input --compact-output '[inputs]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.1-bookworm
      # Tests mount a small disk to fill it, and wait for killed processes to be gone.
      options: --privileged --init
    timeout-minutes: 120
    env:
      GEMINGA_KUBERNETES: pinned
      STAGE: ${{ matrix.stage }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Install tools
        run: |
          git config --global --add safe.directory '*'
          apt-get update
          apt-get install --yes --no-install-recommends iproute2 jq zstd
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: dependencies
          save-if: ${{ matrix.stage == 'required' }}
      - run: CARGO_TARGET_DIR=$PWD/target .ci/run "$STAGE"
