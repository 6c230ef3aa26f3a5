# Runs .ci/run for each change. The other workflows call this one, so that all use the same system.
name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
    inputs:
      script:
        description: The script to run.
        type: string
        default: .ci/run

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The scripts need Debian 12 and root. The version of Rust is fixed, because new lints are errors.
      image: rust:1.100-bookworm
      # Tests create network namespaces, mounts and loop devices, and leave orphans that a first process has to reap.
      options: --privileged --init
      volumes:
        - /dev:/dev
    env:
      BUILD_RELEASES: "1"
      QUORATE_TEST_ISTIO: target/istio/kubernetes/customresourcedefinitions.gen.yaml
      SCRIPT: ${{ inputs.script || '.ci/run' }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The releases are built from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Get the definition of Istio's ServiceEntry
        if: inputs.script == '.ci/long'
        uses: actions/checkout@v4
        with:
          repository: istio/api
          ref: release-1.24
          path: target/istio
          sparse-checkout: kubernetes
          persist-credentials: false
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache-dependency-path: clients/go/go.sum
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python and Maven
        run: |
          micromamba create --yes --quiet --prefix /opt/maven --channel conda-forge --no-deps maven
          echo /opt/maven/bin >>"$GITHUB_PATH"
          micromamba create --yes --quiet --prefix /opt/python --channel conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - uses: actions/cache@v4
        with:
          path: target/releases
          # This file names their commits.
          key: releases-${{ hashFiles('.ci/common.sh') }}
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            target/debug
          key: build-${{ hashFiles('Cargo.lock', '.github/workflows/ci.yml') }}
      - run: '"$SCRIPT"'
