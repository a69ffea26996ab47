package io.raftlog.testing;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** A running {@code raftctl dev}. It ends with its standard input, and so with this JVM. */
record DevProcess(Process process, String address) {
  /** The command of a state machine may have to compile it first. */
  private static final long START_SECONDS = 120;

  private static final long STOP_SECONDS = 10;

  static DevProcess start(String binary, List<String> flags) {
    Process process = spawn(binary, flags);
    // A read of a pipe has no timeout, and ignores interrupts.
    var address = new FutureTask<>(() -> readAddress(process));
    Thread.ofPlatform().name("raftlog-dev-server").daemon().start(address);
    try {
      return new DevProcess(process, address.get(START_SECONDS, TimeUnit.SECONDS));
    } catch (ExecutionException | TimeoutException | InterruptedException error) {
      stop(process);
      if (error instanceof InterruptedException) {
        Thread.currentThread().interrupt();
      }
      throw new IllegalStateException(
          "raftctl dev did not become ready: see its output on stderr", error);
    }
  }

  private static Process spawn(String binary, List<String> flags) {
    var builder =
        new ProcessBuilder(binary, "dev", "--listen", "127.0.0.1:0", "--stop-on-stdin-close");
    builder.command().addAll(flags);
    try {
      return builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    } catch (IOException error) {
      throw new IllegalStateException(
          "cannot start " + binary + ": install raftctl, or set RAFTCTL to its path", error);
    }
  }

  private static String readAddress(Process process) throws IOException {
    try (JsonParser parser = new JsonFactory().createParser(process.inputReader())) {
      while (parser.nextToken() != null) {
        if (parser.hasToken(JsonToken.VALUE_STRING) && "address".equals(parser.currentName())) {
          return parser.getText();
        }
      }
    }
    throw new IOException("raftctl dev printed no address");
  }

  void stop() {
    stop(process);
  }

  /** A killed server leaves its temporary directory behind, so it first gets time to stop. */
  private static void stop(Process process) {
    process.destroy();
    try {
      if (!process.waitFor(STOP_SECONDS, TimeUnit.SECONDS)) {
        process.destroyForcibly().waitFor();
      }
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt();
    }
  }
}
