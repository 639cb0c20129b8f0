name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    # The set-up is written for Debian. The lab creates namespaces and cgroups, and its overlay mounts need a volume.
    container:
      image: node:22-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/var/lib/skein, /tmp, "/lib/modules:/lib/modules:ro"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm test

  packages:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: node:22-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version in package.json
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: npm run package
      - uses: actions/upload-artifact@v5
        with:
          name: skein-${{ github.ref_name }}
          path: packages/
          if-no-files-found: error
          compression-level: 0
