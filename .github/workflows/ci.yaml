# Runs the gate for each push and pull request, and all tests with fresh seeds every night.
name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 60 }}
    # .ci/run installs Debian packages as root. Ubuntu lacks some of them, such as Chromium.
    container:
      image: node:20-bookworm
      options: --init  # tests kill processes, and something must reap their orphans
    steps:
      - name: Install what .ci/run needs
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends python3-venv
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # upgrade tests run the commits of earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Run the gate
        if: github.event_name != 'schedule'
        run: .ci/run
      - name: Run all tests with fresh seeds
        if: github.event_name == 'schedule'
        run: .ci/run make test-all SEED="$(shuf -i 1-4294967295 -n 1)" ARGS=-rfEs
