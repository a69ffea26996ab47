import io.raftlog.RaftlogClient;

/** Loads the SDK with nothing but its jar. A new client does not connect yet. */
class Main {
  public static void main(String[] arguments) {
    RaftlogClient.create("localhost:5001").close();
  }
}
