# Runs the steps of every run, and beside them each selected part of a suite in a job of its own. No part is skipped for lack of time.
name: Steps and suites

on:
  workflow_call:
    inputs:
      all:
        description: Run all parts, and not only those that the change selects.
        type: boolean
        default: false

jobs:
  steps:
    uses: ./.github/workflows/run.yaml
    with:
      command: .ci/run --steps
      cache: dev
  select:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    outputs:
      parts: ${{ steps.select.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/python
      - id: select
        run: |
          git config --global safe.directory '*'
          parts=$(.ci/run --matrix ${{ inputs.all && '--all' || '' }})
          echo "parts=$parts" >>"$GITHUB_OUTPUT"
        env:
          CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
  parts:
    needs: select
    if: needs.select.outputs.parts != '[]'
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.select.outputs.parts) }}
    uses: ./.github/workflows/run.yaml
    with:
      command: .ci/run ${{ matrix.part }}
      cache: ${{ matrix.cache }}
