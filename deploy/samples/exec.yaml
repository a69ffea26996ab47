# Three nodes. Each replicator runs a command for every committed operation, in order. The replicator's image has to contain the command,
# and the default image has no other binaries. Build an image of your own, such as:
#
#   FROM debian:trixie-slim
#   RUN apt-get update && apt-get install --yes --no-install-recommends python3 && rm -rf /var/lib/apt/lists/*
#   COPY --from=raft-replicator:0.6.0-dev /raft-replicator /
#   USER 65532:65532
#   ENTRYPOINT ["/raft-replicator"]
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: exec
spec:
  replicas: 3
  # Clients need TLS and a permission. raftctl in the pods has all permissions.
  tls: {clients: Require}
  image:
    replicator: my-replicator:0.6.0-dev
  storage:
    size: 256Mi
    retention:
      whenDeleted: Delete
  replicator:
    executor:
      exec:
        # The operation is on stdin; its index and term are environment variables. No shell interprets the command. Its output is in the
        # replicator's log: kubectl logs exec-0 -c replicator
        command:
          - /usr/bin/python3
          - -c
          - |
            import os, sys
            operation = sys.stdin.buffer.read()
            # Exit code 65 rejects the operation permanently; any other except 0 requests a retry.
            if not operation.strip():
                sys.exit(65)
            print(len(operation), "bytes", file=sys.stderr)
        # With Lines, a single process reads all operations, a line each.
        mode: Operation
        timeout: 10s
        retry:
          maxAttempts: 20
          # After the last attempt, execution stops until the pod restarts.
          onFailure: Stop
