version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /tests/fuzz]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  - package-ecosystem: gomod
    directories: [/sdk/go, /sdk/go/watermill, /sdk/go/internal/tracetest, /sdk/examples/seats/go, /tests/benchmark/go, /tests/platform, /tests/processes/tests/main/http_api/cloud_events]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  - package-ecosystem: pip
    directories: [/sdk/python]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  - package-ecosystem: npm
    directories: [/sdk/typescript]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  - package-ecosystem: maven
    directories: [/sdk/java, /sdk/java/tests]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  - package-ecosystem: github-actions
    directories: [/]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
