# Three nodes, and an example of an endpoint. Each replicator sends every committed operation to the endpoint, in order.
#   kubectl apply -f deploy/samples/http.yaml
#   kubectl exec http-0 -c node -- /raftctl submit hello
#   kubectl logs deployment/receiver
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: http
spec:
  replicas: 3
  # Clients need TLS and a permission. raftctl in the pods has all permissions.
  tls: {clients: Require}
  storage:
    size: 256Mi
    retention:
      whenDeleted: Delete
  replicator:
    executor:
      http:
        url: http://receiver:8080/operations
        timeout: 10s
        retry:
          # A failed operation is retried, and later operations wait. Without maxAttempts, retries are unlimited.
          backoff: {min: 100ms, max: 10s}
          # An operation that the endpoint rejects permanently (status 400) is recorded next to the replicator's data and skipped. With
          # Stop, the default, execution would stop there.
          onFailure: Skip
    # With everyNode, the default, the endpoint receives each operation three times with the same Idempotency-Key. With leader, only the
    # leader's replicator sends it, and repeats it only after a failure.
    executeOn: everyNode
---
apiVersion: v1
kind: Service
metadata:
  name: receiver
spec:
  selector: {app: receiver}
  ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: receiver
spec:
  replicas: 1
  # Two pods at once would not share the set of received keys.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: receiver}
  template:
    metadata:
      labels: {app: receiver}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: receiver
          image: docker.io/library/python:3.15-slim
          command: [python3, -u, -c]
          args:
            # Prints each operation once. To recognise repetitions after a restart as well, an endpoint has to store the keys on disk.
            - |
              from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
              from threading import Lock

              done, lock = set(), Lock()

              class Receiver(BaseHTTPRequestHandler):
                  protocol_version = "HTTP/1.1"

                  def do_POST(self):
                      operation = self.rfile.read(int(self.headers["Content-Length"] or 0))
                      key = self.headers["Idempotency-Key"]
                      with lock:
                          if key not in done:
                              done.add(key)
                              print(key, operation.decode(errors="replace"))
                      self.send_response(204)
                      self.end_headers()

                  def log_message(self, *_):
                      pass

              ThreadingHTTPServer(("", 8080), Receiver).serve_forever()
          ports: [{containerPort: 8080}]
          readinessProbe:
            tcpSocket: {port: 8080}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
