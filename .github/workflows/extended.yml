name: Extended tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [docker, clients, parity, host, takeover, seeds, long, history, vm]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: node:26-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/var/lib/skein, /tmp, "/lib/modules:/lib/modules:ro"]
    steps:
      # Some tests build earlier commits.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # A part that does not finish within the budget fails, and re-running the job continues it.
      - uses: actions/cache/restore@v4
        with:
          path: /var/tmp/test-results.jsonl
          key: results-${{ matrix.part }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: results-${{ matrix.part }}-${{ github.run_id }}-
      - run: npm run test:extended -- ${{ matrix.part }} --resume --budget 330 --results /var/tmp/test-results.jsonl
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: /var/tmp/test-results.jsonl
          key: results-${{ matrix.part }}-${{ github.run_id }}-${{ github.run_attempt }}
