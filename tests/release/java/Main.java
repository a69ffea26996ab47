import io.raftlog.RaftlogClient;

/** Loads the SDK with nothing but its jar. A new client does not connect yet. */
void main() {
  RaftlogClient.create("localhost:5001").close();
}
