name: Check

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

# A new push replaces the run of a pull request. Each push to main keeps its run, which chooses suites by the changes of that push.
concurrency:
  group: check-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  check:
    uses: ./.github/workflows/suites.yaml
