# Runs checks as root on Debian. The other workflows call it. So can any other repository, and therefore it must never sign anything.
name: Run

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      cache:
        description: The name of the cache of compiled dependencies. Without one, everything is compiled.
        type: string
        default: ""

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # Tests create network namespaces and file systems, and enter the networks of kind's nodes.
      options: --privileged --pid=host
      volumes:
        - /usr/bin/docker:/usr/local/bin/docker:ro
        # buildah and containerd cannot put overlays on the container's own.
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
          # The last release is built from the history.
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
      - uses: Swatinem/rust-cache@v2
        if: inputs.cache != ''
        with:
          shared-key: ${{ inputs.cache }}
          workspaces: |
            .
            tests/fuzz
          # Pull requests read the caches of main. Of the jobs that share the cache dev, the steps compile the most.
          save-if: ${{ github.ref == 'refs/heads/main' && (inputs.cache != 'dev' || inputs.command == '.ci/run --steps') }}
      - run: ${{ inputs.command }}
        env:
          CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
