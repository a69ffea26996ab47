package io.raftlog;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.testing.DevServer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.IntConsumer;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Concurrent calls, which share requests to a real node. */
@Timeout(300)
class SharingTest {
  @RegisterExtension static final DevServer SERVER = new DevServer();

  private final RaftlogClient client = SERVER.client().withTimeout(Duration.ofMinutes(1));

  @AfterAll
  static void stopServer() {
    SERVER.close();
  }

  private static void runTogether(int count, IntConsumer call) throws Exception {
    List<Callable<Object>> calls =
        IntStream.range(0, count)
            .mapToObj(at -> Executors.callable(() -> call.accept(at)))
            .toList();
    try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
      for (Future<Object> result : threads.invokeAll(calls)) {
        result.get();
      }
    }
  }

  private static byte[] randomBytes(int count) {
    var data = new byte[count];
    new Random(count).nextBytes(data);
    return data;
  }

  @Test
  void eachCallerReadsWhatItHasAppended() throws Exception {
    runTogether(
        1_500,
        number -> {
          String subject = "own/" + number;
          byte[] data = randomBytes(number == 7 ? 900_000 : 1 + number);
          long index = client.append(NewOperation.of(subject, data)).firstIndex();
          List<Operation> operations = client.read(Selection.subject(subject)).operations();
          assertEquals(List.of(index), operations.stream().map(Operation::index).toList());
          assertArrayEquals(data, operations.getFirst().data());
        });
  }

  @Test
  void aMistakeFailsOnlyItsOwnCall() throws Exception {
    String halfAPair = Character.toString(0x1F600).substring(0, 1);
    runTogether(
        100,
        number -> {
          if (number % 2 == 0) {
            client.append(NewOperation.of("mixed", "x"));
            assertTrue(client.read(Selection.subject("mixed")).operations().size() > 0);
            return;
          }
          var error =
              assertThrows(
                  AppendException.class, () -> client.append(NewOperation.of(halfAPair, "x")));
          assertEquals(AppendException.Outcome.NOT_APPENDED, error.outcome());
          Selection invalid = Selection.builder().subjects("mixed").last(0).build();
          assertEquals(
              "INVALID_REQUEST",
              assertThrows(RaftlogException.class, () -> client.read(invalid)).reason());
        });
    assertEquals(50, client.read(Selection.subject("mixed")).operations().size());
  }

  @Test
  void longDataAreNotInBase64() {
    var operation = NewOperation.of("a", randomBytes(100_000));
    var submission = new Submission(List.of(operation), Map.of(), false);
    var named = new Submission.Named(submission, new Submission.Key("key"));
    assertTrue(Submission.toAppendsRequest(List.of(named)).body().length < 101_000);
  }

  @Test
  void aPendingSequenceIsNotAcknowledgedAndLimitsItsSession() {
    var session = new Session("~1.2");
    Session.Ticket pending = session.begin().orElseThrow();
    for (var next = session.begin(); next.isPresent(); next = session.begin()) {
      session.end(next.get().sequence());
    }
    assertEquals(0, session.acknowledged());
    session.end(pending.sequence());
    assertEquals(1_024, session.acknowledged());
  }
}
