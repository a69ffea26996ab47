package io.raftlog.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.NewOperation;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.RepetitionInfo;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.extension.RegisterExtension;

@EnabledIfEnvironmentVariable(named = "RAFTCTL", matches = ".+")
@Timeout(300)
class DevServerTest {
  private static final NewOperation PLACED = NewOperation.of("orders/1", "placed");
  private static final List<ProcessHandle> STARTED = new ArrayList<>();

  @RegisterExtension static final DevServer SHARED = new DevServer();
  @RegisterExtension final DevServer own = new DevServer();

  @RepeatedTest(2)
  void onlyAStaticServerKeepsItsLog(RepetitionInfo test) {
    List<ProcessHandle> earlier = ProcessHandle.current().children().toList();
    assertEquals(1, own.client().append(PLACED).firstIndex());
    assertEquals(test.getCurrentRepetition(), SHARED.client().append(PLACED).firstIndex());
    ProcessHandle.current().children().filter(it -> !earlier.contains(it)).forEach(STARTED::add);
  }

  @AfterAll
  static void noServerIsLeft() {
    SHARED.close();
    assertFalse(STARTED.stream().anyMatch(ProcessHandle::isAlive));
  }

  @Test
  void aFailedStartSaysWhatToDo() {
    var flag = assertThrows(IllegalStateException.class, new DevServer("--no-such-flag")::address);
    assertTrue(flag.getMessage().contains("stderr"));
    var binary =
        assertThrows(IllegalStateException.class, () -> DevProcess.start("./missing", List.of()));
    assertTrue(binary.getMessage().contains("set RAFTCTL"));
  }

  @Test
  void theServerEndsWithAKilledJvm() throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    String classes = System.getProperty("java.class.path");
    var owner = new ProcessBuilder(java, "-cp", classes, ServerOwner.class.getName());
    // The server inherits the pipe to cat, which therefore ends only after both processes.
    List<Process> pipeline =
        ProcessBuilder.startPipeline(
            List.of(owner.redirectErrorStream(true), new ProcessBuilder("cat")));
    try {
      assertTrue(pipeline.get(1).inputReader().lines().anyMatch("ready"::equals));
    } finally {
      pipeline.get(0).destroyForcibly();
    }
    assertEquals(0, pipeline.get(1).waitFor());
  }

  static final class ServerOwner {
    public static void main(String[] arguments) throws Exception {
      SHARED.address();
      System.out.println("ready");
      System.in.read();
    }
  }
}
