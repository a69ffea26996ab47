name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/suites.yaml
    with:
      all: true
  advisories:
    uses: ./.github/workflows/run.yaml
    with:
      command: .ci/run advisories
