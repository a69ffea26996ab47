package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;

/** On the module path, an application gets only the modules that it requires. */
class MissingModuleTest {
  public static void main(String[] arguments) {
    RaftlogClient.create("127.0.0.1:1").close();
  }

  @Test
  void theErrorNamesTheLineToAdd() throws IOException {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    String classes = System.getProperty("java.class.path");
    Process application =
        new ProcessBuilder(java, "--limit-modules=java.base", "-cp", classes, getClass().getName())
            .start();
    String errors = new String(application.getErrorStream().readAllBytes(), UTF_8);
    assertTrue(errors.contains("requires java.net.http;"), errors);
  }
}
