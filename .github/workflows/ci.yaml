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
      - name: Download the editing traces (by Joseph Gentle and contributors, CC BY 4.0)
        if: github.event_name == 'schedule'
        run: |
          cd "$RUNNER_TEMP"
          get() { curl --fail --silent --show-error --output "$1.json.gz" "https://raw.githubusercontent.com/josephg/editing-traces/$2.json.gz"; }
          get sveltecomponent 8e86012588fafb23eb4af0a0b9daeb25425a1a02/sequential_traces/sveltecomponent
          get friendsforever_flat 91dd5efa54472a4f7c6ccb8a89e4378156076640/sequential_traces/ascii_only/friendsforever_flat
          get friendsforever.concurrent 29a884ab01550448ea9fef63367482259dc469ea/concurrent_traces/friendsforever
          echo "EDITING_TRACES=$PWD" >> "$GITHUB_ENV"
      - name: Run all tests with fresh seeds
        if: github.event_name == 'schedule'
        run: .ci/run make test-all SEED="$(shuf -i 1-4294967295 -n 1)" ARGS=-rfEs
      - name: Hunt all mutants with fresh seeds
        if: ${{ github.event_name == 'schedule' && !cancelled() }}
        run: .venv/bin/moot chaos mutants --jobs 4 --first "$(shuf -i 1-4294967295 -n 1)"
