# The targets of .ci/run for every change, each in a job of its own. The others run once a week, and on request.
# test-install runs then too: a new release of a library can break it without any change here.
# test-kuberay is not among them, since its programs are built by hand.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "0 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: python:3.14-bookworm
      # The tests across hosts make namespaces, and Ray's object store lies in shared memory.
      options: --init --privileged --shm-size=4g
    strategy:
      fail-fast: false
      matrix:
        target: >-
          ${{ (github.event_name == 'push' || github.event_name == 'pull_request')
          && fromJSON('["check", "test-merge", "test-torchvision", "test-central", "test-install"]')
          || fromJSON('["test-slow", "test-cluster", "test-image", "test-cuda", "test-install", "faults"]') }}
    env:
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
      TORCH_INDEX: https://download.pytorch.org/whl/cpu
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/install
      - name: Install kubectl and the other programs from conda-forge
        run: tests/cluster/run true && echo "$PWD/.venv/programs/bin" >> "$GITHUB_PATH"
      - run: make ${{ matrix.target }}
