package io.raftlog.testing;

import io.raftlog.RaftlogClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * A JUnit extension that runs {@code raftctl dev}: one member with an empty log, on a free port.
 *
 * <pre>{@code @RegisterExtension final DevServer server = new DevServer();}</pre>
 *
 * <p>The server starts at its first use. In an instance field, it stops after each test. In a
 * static field, or with {@code @TestInstance(PER_CLASS)}, it runs until {@link #close} or the end
 * of the JVM, because Spring keeps an application's context for that long. It also stops if the JVM
 * is killed.
 *
 * <p>The binary is the one in the environment variable {@code RAFTCTL}, or else {@code raftctl} on
 * the {@code PATH}.
 */
public final class DevServer implements BeforeAllCallback, AfterEachCallback, AutoCloseable {
  private final List<String> flags;
  private volatile boolean isShared;
  private DevProcess process;
  private RaftlogClient client;

  /** Takes further flags of {@code raftctl dev}, except {@code --listen}. */
  public DevServer(String... flags) {
    this.flags = List.of(flags);
  }

  /**
   * Returns {@code HOST:PORT}, once an append would succeed. In a pod that mounts the volume of a
   * cluster, it begins with {@code http://}, so that clients do not use that volume.
   *
   * @throws IllegalStateException if the server does not start
   */
  public synchronized String address() {
    if (process == null) {
      String binary = System.getenv().getOrDefault("RAFTCTL", "");
      process = DevProcess.start(binary.isEmpty() ? "raftctl" : binary, flags);
    }
    return hasVolume() ? "http://" + process.address() : process.address();
  }

  private static boolean hasVolume() {
    String named = System.getenv("RAFTLOG_SECRETS_DIR");
    return named == null ? Files.exists(Path.of("/var/run/secrets/raftlog.io")) : !named.isEmpty();
  }

  /**
   * Returns a client that is closed with the server.
   *
   * @throws IllegalStateException if the server does not start
   */
  public synchronized RaftlogClient client() {
    if (client == null) {
      client = RaftlogClient.create(address());
    }
    return client;
  }

  /** Closes the client with its workers, and stops the server. A later use starts a new one. */
  @Override
  public void close() {
    RaftlogClient closing;
    synchronized (this) {
      closing = client;
    }
    // The client waits for its handlers, which may need the lock to call client().
    if (closing != null) {
      closing.close();
    }
    synchronized (this) {
      if (process != null) {
        process.stop();
      }
      client = null;
      process = null;
    }
  }

  /** JUnit calls this only if the tests of a class share the field. */
  @Override
  public void beforeAll(ExtensionContext context) {
    isShared = true;
  }

  /** Stops the server, unless tests share it. */
  @Override
  public void afterEach(ExtensionContext context) {
    if (!isShared) {
      close();
    }
  }
}
