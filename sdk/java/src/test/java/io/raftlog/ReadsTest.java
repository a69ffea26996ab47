package io.raftlog;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.testing.DevServer;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** The ways of reading that the scenarios of all SDKs do not have. */
@Timeout(300)
class ReadsTest {
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  @RegisterExtension static final DevServer SERVER = new DevServer();

  private final RaftlogClient client = SERVER.client().withTimeout(PATIENCE);

  @AfterAll
  static void stopServer() {
    SERVER.close();
  }

  private long append(String subject) {
    return client.append(NewOperation.of(subject, "x")).firstIndex();
  }

  @Test
  void aTokenDoesNotPassAnOperationThatWasNotReturned() {
    long first = append("token");
    long second = append("token");
    Selection selection = Selection.builder().subjects("token").to(append("other")).build();
    String token;
    try (Watch watch = client.watch(selection)) {
      Iterator<Operation> operations = watch.iterator();
      assertEquals(first, operations.next().index());
      assertTrue(operations.hasNext());
      token = watch.resumeToken();
    }
    try (Watch watch = client.watch(selection, token)) {
      assertEquals(List.of(second), watch.stream().map(Operation::index).toList());
      assertTrue(watch.hasEnded());
    }
  }

  @Test
  void aWatchContinuesAfterAnEmptyPollAndAnInterrupt() {
    try (Watch watch = client.watch(Selection.subject("poll"))) {
      assertEquals(Optional.empty(), watch.poll(Duration.ZERO));
      Thread.currentThread().interrupt();
      var error = assertThrows(RaftlogException.class, () -> watch.poll(PATIENCE));
      assertTrue(Thread.interrupted());
      assertEquals("ABORTED", error.reason());
      long index = append("poll");
      assertEquals(index, watch.poll(PATIENCE).orElseThrow().index());
    }
  }

  @Test
  void allPagesOfSubjectsShowTheSameMoment() {
    append("pages/a +&ü");
    long index = append("pages/b");
    SubjectPage first =
        client.subjects(SubjectQuery.builder().prefix("pages/").limit(1).withOperations().build());
    append("pages/b");
    SubjectPage second = client.subjects(first.next().orElseThrow());
    assertEquals(index, second.subjects().get(0).operation().orElseThrow().index());
  }

  @Test
  void readsAndQueriesReturnBytesThatAreNoText() {
    byte[] data = {-1, 0};
    Appended appended = client.append(NewOperation.of("bytes", data));
    History history =
        client.read(Selection.builder().subjects("bytes").since(appended.time()).build());
    assertArrayEquals(data, history.operations().get(0).data());
    assertEquals(
        new QueryAnswer(data, appended.firstIndex()),
        client.query(Long.toString(appended.firstIndex())));
  }

  @Test
  void tagsSurviveAttachmentsAndEveryKindOfRequest() {
    List<String> tags = List.of("a +&ü", "b");
    client.append(
        NewOperation.of("tagged/1", new byte[2_000])
            .withTags("b")
            .withHeader("h", "x")
            .withTags(tags),
        NewOperation.of("tagged/2", "x").withTags("b"));
    Selection selection = Selection.builder().prefixes("tagged/").tags("b", "a +&ü").build();
    List<Operation> read = client.read(selection).operations();
    assertEquals(List.of(tags), read.stream().map(Operation::tags).toList());

    var loads = new Loads(client.cluster.transport());
    Request shared = loads.encode(List.of(selection.toLoad().orElseThrow()));
    var pages =
        client.cluster.callRaw(shared, PATIENCE, loads::decode, new Attempts(client.cluster));
    assertEquals(read, pages.getFirst().orElseThrow().history().operations());

    var settings = ConsumerSettings.builder(ConsumerStart.first()).tags("b", "a +&ü").tags("c");
    assertEquals(
        List.of(tags, List.of("c")), client.consumers().declare("tagged", settings.build()).tags());
  }

  @Test
  void anIteratorDoesNotPromiseAnOperationThatAPollHasTaken() {
    long index = append("mixed");
    try (Watch watch = client.watch(Selection.builder().subjects("mixed").to(index).build())) {
      Iterator<Operation> operations = watch.iterator();
      assertTrue(operations.hasNext());
      assertEquals(index, watch.poll(PATIENCE).orElseThrow().index());
      assertFalse(operations.hasNext());
    }
  }
}
