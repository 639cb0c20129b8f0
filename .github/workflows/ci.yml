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
      image: node:26-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/var/lib/skein, /tmp, "/lib/modules:/lib/modules:ro"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm test
      - run: npm test -- test/sim/

  # The README's commands, as a sudo user on an Ubuntu that has Docker.
  start:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo npm start
      - run: sudo docker -H unix:///run/skein/lab/manager/docker.sock node ls
      - run: curl --fail --max-time 10 http://10.77.0.13:8080/
      - run: sudo npm stop
      - name: Check that nothing in the clone belongs to root
        run: test -z "$(find . -user root -print -quit)"

  integration:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: node:26-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/var/lib/skein, /tmp, "/lib/modules:/lib/modules:ro"]
    steps:
      # The compatibility tests build earlier commits.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm run test:integration

  packages:
    if: github.ref_type == 'tag'
    needs: [test, start, integration]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: node:26-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version in package.json
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      # The licenses of some bundled programs require their sources to be offered with the packages.
      - run: npm run package -- --format tar deb rpm npm sources
      - uses: actions/upload-artifact@v5
        with:
          name: skein-${{ github.ref_name }}
          path: packages/
          if-no-files-found: error
          compression-level: 0

  # Only this job may write to the repository, and it runs none of the repository's code.
  release:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: skein-${{ github.ref_name }}
          path: packages
      - name: Attach the packages to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          case $(gh release view "$GITHUB_REF_NAME" --json isDraft --jq .isDraft) in
            true) gh release upload "$GITHUB_REF_NAME" --clobber packages/* ;;
            false) echo "$GITHUB_REF_NAME is already published, so its files are not replaced" >&2; exit 1 ;;
            *) gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Skein ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md." packages/* ;;
          esac
