package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import org.junit.jupiter.api.Test;

/** On the module path, an application gets only the modules that it requires. */
class BaseModuleTest {
  public static void main(String[] arguments) {
    RaftlogClient.create("127.0.0.1:1").close();
  }

  @Test
  void aClientNeedsNoOtherModule() throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    String classes = System.getProperty("java.class.path");
    Process application =
        new ProcessBuilder(java, "--limit-modules=java.base", "-cp", classes, getClass().getName())
            .start();
    String errors = new String(application.getErrorStream().readAllBytes(), UTF_8);
    assertEquals(0, application.waitFor(), errors);
  }
}
