# Runs .ci/run. docs/contributors/testing.md says what this needs, and what it leaves out.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # .ci/run installs Debian 12's packages, as root.
      image: rust:1.100-bookworm
      # The trials need io_uring, namespaces, packet filters and loop devices.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare the tools
        run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run the checks
        run: bash .ci/run --allow-missing-data

  # Some miscompilations show only in a release build.
  release-build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - name: Run a scenario on optimised programs
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          cargo build --workspace --release --locked
          target/release/tercet-chaos run chaos/scenarios/whole-story.toml --fail-on-skip
