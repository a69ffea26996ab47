import static java.nio.charset.StandardCharsets.UTF_8;

import io.raftlog.Append;
import io.raftlog.History;
import io.raftlog.NewOperation;
import io.raftlog.RaftlogClient;
import io.raftlog.Selection;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** The workloads loads and commands of go/load/commands.go, with a thread for each caller. */
final class Commands {
  private static final int FILLED_EVENTS = 3;
  private static final int NAME_BYTES = 18;

  /** It belongs to one caller. */
  private static final class Subject {
    final String name;
    int version = FILLED_EVENTS;

    Subject(int number) throws NoSuchAlgorithmException {
      byte[] hash =
          MessageDigest.getInstance("SHA-256").digest(Integer.toString(number).getBytes(UTF_8));
      name = "orders/" + HexFormat.of().formatHex(hash, 0, NAME_BYTES);
    }
  }

  private final Map<String, String> flags = new HashMap<>();
  private final RaftlogClient client;
  private final int eventBytes;

  private Commands(String[] arguments) {
    for (String argument : arguments) {
      String[] parts = argument.split("=", 2);
      flags.put(parts[0], parts[parts.length - 1]);
    }
    client = RaftlogClient.create(flag("addresses"));
    eventBytes = Integer.parseInt(flag("event-bytes"));
  }

  public static void main(String[] arguments) throws Exception {
    try {
      System.out.println("{\"operations_per_second\": " + new Commands(arguments).measure() + "}");
      System.exit(0);
    } catch (ExecutionException | RuntimeException error) {
      // The benchmark shows the last line.
      System.err.println(error);
      System.exit(1);
    }
  }

  private String flag(String name) {
    String value = flags.get("--" + name);
    if (value == null) {
      throw new IllegalArgumentException("--" + name + "=VALUE is missing");
    }
    return value;
  }

  private long nanoseconds(String name) {
    return TimeUnit.MICROSECONDS.toNanos(Long.parseLong(flag(name).replace("us", "")));
  }

  private double measure() throws Exception {
    List<Subject> subjects = new ArrayList<>();
    for (int number = 0; number < Integer.parseInt(flag("subjects")); number++) {
      subjects.add(new Subject(number));
    }
    // The first call loads the classes of the client.
    load(subjects.getFirst());
    int callers = Integer.parseInt(flag("callers"));
    int owned = subjects.size() / callers;
    long begin = System.nanoTime() + nanoseconds("warm-up");
    long end = begin + nanoseconds("duration");
    List<Callable<Long>> tasks = new ArrayList<>();
    for (int caller = 0; caller < callers; caller++) {
      List<Subject> own = subjects.subList(caller * owned, (caller + 1) * owned);
      tasks.add(() -> countCalls(own, begin, end));
    }
    long count = 0;
    for (Future<Long> calls : Executors.newFixedThreadPool(callers).invokeAll(tasks)) {
      count += calls.get();
    }
    return count * 1e9 / (end - begin);
  }

  private long countCalls(List<Subject> own, long begin, long end) {
    boolean appends = flag("workload").equals("commands");
    long count = 0;
    while (System.nanoTime() < end) {
      Subject subject = own.get(ThreadLocalRandom.current().nextInt(own.size()));
      History history = load(subject);
      if (appends) {
        subject.version = history.operations().size() + 1;
        client.append(
            Append.builder()
                .add(NewOperation.of(subject.name, newEvent(subject)))
                .unchangedSince(subject.name, history.searchedThrough())
                .build());
      }
      long now = System.nanoTime();
      if (begin < now && now < end) {
        count++;
      }
    }
    return count;
  }

  private History load(Subject subject) {
    History history = client.read(Selection.subject(subject.name));
    int count = history.operations().size();
    if (count < subject.version) {
      throw new IllegalStateException(
          "a load of %s ended at event %d of %d".formatted(subject.name, count, subject.version));
    }
    for (int version = 1; version <= count; version++) {
      String text = history.operations().get(version - 1).text();
      if (text.length() != eventBytes || !text.startsWith(eventStart(subject.name, version))) {
        throw new IllegalStateException(
            "a load returned %s as event %d of %s".formatted(text, version, subject.name));
      }
    }
    return history;
  }

  private static String eventStart(String subject, int version) {
    return "{\"subject\":\"" + subject + "\",\"version\":" + version + ",\"id\":\"";
  }

  private String newEvent(Subject subject) {
    String start = eventStart(subject.name, subject.version) + randomId() + randomId();
    return start + " ".repeat(eventBytes - 2 - start.length()) + "\"}";
  }

  /** The secure generator of {@link UUID} would make the callers take turns. */
  private static UUID randomId() {
    ThreadLocalRandom random = ThreadLocalRandom.current();
    return new UUID(random.nextLong(), random.nextLong());
  }
}
