# One image per target:
#
#   docker build -f deploy/Dockerfile --target raft-node       -t raft-node .
#   docker build -f deploy/Dockerfile --target raft-replicator -t raft-replicator .
#   docker build -f deploy/Dockerfile --target raft-operator   -t raft-operator .
#
# and two examples of state machines:
#
#   docker build -f deploy/Dockerfile --target key-value       -t key-value .
#   docker build -f deploy/Dockerfile --target ledger          -t ledger .
#
# Add --build-arg RAFTLOG_COMMIT="$(git rev-parse HEAD)", or --version and the status report the commit as unknown.
#
# Stage `build` has the binaries in `/`. If they are compiled already, give their directory instead:
#
#   buildah bud -f deploy/Dockerfile --build-context build=target/dist --target raft-node -t raft-node .

# Its Debian release must not be older than that of RUST_IMAGE: the binaries are linked against that glibc.
ARG BASE_IMAGE=gcr.io/distroless/cc-debian13:nonroot
ARG RUST_IMAGE=docker.io/library/rust:1.100-trixie
ARG PYTHON_IMAGE=docker.io/library/python:3.15-slim-trixie
# The workspace's version.
ARG VERSION=0.6.0-dev

FROM ${RUST_IMAGE} AS build
WORKDIR /src
COPY . .
# The context has no .git.
ARG RAFTLOG_COMMIT=""
# The profile release builds sooner, because it has no link-time optimization across crates.
ARG PROFILE=dist
# Without symbols, an image has a sixth of the size. Packages are named to leave out features that only tests need.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    CARGO_PROFILE_DIST_STRIP=symbols CARGO_PROFILE_RELEASE_STRIP=symbols cargo build --locked --profile "${PROFILE}" \
        --package raft-replicator --package raftctl --package raft-operator --package key-value \
    && cd "target/${PROFILE}" && cp raft-replicator raftctl raft-operator key-value /

# A Raft server with raftctl.
FROM ${BASE_IMAGE} AS raft-node
ARG VERSION
LABEL org.opencontainers.image.title="raft-node" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.description="One server of the Raft Log Replicator, with raftctl" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/raftlog/
# raftctl contains the node, and runs it when it is called by that name.
COPY --from=build /raftctl /
COPY deploy/links /
# The directory belongs to the process's user; a named volume that is mounted there inherits its owner.
COPY --chown=65532:65532 deploy/volume /var/lib
ENV RAFT_DATA_DIR=/var/lib/raftlog
USER 65532:65532
EXPOSE 5001 8001
STOPSIGNAL SIGTERM
ENTRYPOINT ["/raft-node"]

# Holds the committed operations of its node and executes them in order.
FROM ${BASE_IMAGE} AS raft-replicator
ARG VERSION
LABEL org.opencontainers.image.title="raft-replicator" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.description="Log replicator, the sidecar of one server of the Raft Log Replicator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/raftlog/
COPY --from=build /raft-replicator /
COPY --chown=65532:65532 deploy/volume /var/lib
ENV REPLICATOR_DATA_DIR=/var/lib/raftlog
USER 65532:65532
EXPOSE 6001 9001
STOPSIGNAL SIGTERM
ENTRYPOINT ["/raft-replicator"]

# Manages RaftClusters in Kubernetes.
FROM ${BASE_IMAGE} AS raft-operator
ARG VERSION
LABEL org.opencontainers.image.title="raft-operator" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.description="Kubernetes operator of the Raft Log Replicator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/raftlog/
COPY --from=build /raft-operator /
USER 65532:65532
EXPOSE 8080
STOPSIGNAL SIGTERM
ENTRYPOINT ["/raft-operator"]

# The key-value store of sdk/examples. Environment variables set its address and data directory.
FROM ${BASE_IMAGE} AS key-value
ARG VERSION
LABEL org.opencontainers.image.title="key-value" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.description="Replicated key-value store, an example of a state machine of the Raft Log Replicator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/raftlog/
COPY --from=build /key-value /
COPY --chown=65532:65532 deploy/volume/raftlog /var/lib/state-machine
ENV STATE_MACHINE_DATA_DIR=/var/lib/state-machine
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["/key-value"]

# The ledger of sdk/examples, in Python.
FROM ${PYTHON_IMAGE} AS ledger
ARG VERSION
LABEL org.opencontainers.image.title="ledger" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.description="Replicated ledger in Python, an example of a state machine of the Raft Log Replicator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/raftlog/
COPY sdk/python /sdk
RUN python3 -m pip install --quiet --no-cache-dir --root-user-action=ignore /sdk && rm -r /sdk
COPY sdk/examples/ledger/ledger.py sdk/examples/ledger/commands.py /ledger/
# Python cannot write compiled files at runtime, as the user may not write to this directory.
RUN python3 -m compileall -q /ledger
COPY --chown=65532:65532 deploy/volume/raftlog /var/lib/state-machine
ENV STATE_MACHINE_DATA_DIR=/var/lib/state-machine
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["python3", "/ledger/ledger.py"]
