name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/suites.yaml
    with:
      all: true
  # A signature names the workflow that has the steps of its job, and any repository can call a reusable workflow with inputs of its own.
  # So these steps stand here, and this workflow must never get the trigger workflow_call.
  publish:
    needs: all
    permissions:
      contents: write
      packages: write
      # For the signatures.
      id-token: write
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # The oldest Debian release that the packages run on.
      image: rust:1.100-bookworm
      # The script builds images, and runs the demo in namespaces.
      options: --privileged
      volumes:
        # buildah cannot put overlays on the container's own.
        - /var/lib/containers
        - /tmp
      env:
        # The checkout belongs to the runner's user.
        GIT_CONFIG_COUNT: "1"
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          # Git cannot always push a tag from a shallow clone.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/platform/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: ./.github/actions/python
      - run: .ci/publish
        env:
          GH_TOKEN: ${{ github.token }}
  # This job pushes a branch, because GitHub's action for Pages needs id-token, with which the job could also sign releases.
  site:
    needs: publish
    if: ${{ !contains(github.ref_name, '-') }}
    permissions:
      contents: write
      pages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: .ci/run site
        env:
          CI_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - run: .ci/publish-site
        env:
          GH_TOKEN: ${{ github.token }}
