# The commands that a contributor needs: https://just.systems. docs/internals/development.md has the rest.

_list:
    @just --list --unsorted

# Start five servers and a test client
demo *flags:
    cargo run -- demo {{ flags }}

# Run all but the long tests, or those whose name contains a word
test *filter:
    cargo test --workspace {{ filter }}

# The same with the long tests of rare faults
test-all *filter:
    cargo test --workspace {{ filter }} -- --include-ignored

# Format, then run clippy and cargo-deny
lint:
    cargo fmt --all
    cargo clippy --workspace --all-targets -- -D warnings
    cargo deny check licenses bans sources

# Write the generated files again; needs Helm, Go, protoc and cargo-hakari
generate:
    RAFT_GENERATE=1 cargo test -p raftlog-proto --test generated
    RAFT_GENERATE=1 cargo test -p raftlog-http-api --lib openapi
    sdk/go/generate
    cargo run --bin raft-operator -- crd > target/crd.yaml && mv target/crd.yaml operator/crd.yaml
    RAFT_GENERATE=1 cargo test -p raft-operator --lib prunable
    deploy/generate
    cargo run --bin documentation
    cargo hakari generate

# Simulate clusters under faults, one for each seed
simulate seeds="0..1000":
    cargo run --profile simulation -p simulation -- --seeds {{ seeds }}

# Measure this build; `just benchmark --help` lists the subcommands
benchmark *flags:
    cargo run --profile dist -p benchmark --features harness -- {{ flags }}

# Run CI, or some of its steps, as root
ci *steps:
    .ci/run {{ steps }}
