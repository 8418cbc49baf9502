# The targets of .ci/run for every change, each in a job of its own. The others run once a week, and on request.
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
      image: python:3.11-bookworm
      # The tests across hosts make namespaces, and Ray's object store lies in shared memory.
      options: --init --privileged --shm-size=4g
    strategy:
      fail-fast: false
      matrix:
        target: >-
          ${{ (github.event_name == 'push' || github.event_name == 'pull_request')
          && fromJSON('["check", "test", "test-ci", "test-central"]')
          || fromJSON('["test-slow", "test-cluster", "test-image"]') }}
    env:
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
      TORCH_INDEX: https://download.pytorch.org/whl/cpu
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: matrix.target == 'test-central' || matrix.target == 'test-cluster' || matrix.target == 'test-image'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/install
      - run: make ${{ matrix.target }}
