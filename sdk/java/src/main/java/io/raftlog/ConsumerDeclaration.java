package io.raftlog;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Predicate;

/** Declares a consumer, and fails unless the cluster has taken all settings. */
record ConsumerDeclaration(String name, Map<String, Object> fields) {
  /** An earlier node rejects such a setting, and an earlier leader ignores it. */
  private record LaterSetting(String field, int level, Predicate<ConsumerStatus> isTaken) {}

  private static final Set<Object> NO_LIMIT = Set.of(0, "0ms", "0/s", "0/m", "0/h");

  ConsumerStatus send(Cluster cluster, Function<Request, ConsumerStatus> call) {
    ConsumerStatus status;
    try {
      status = call.apply(request(fields));
    } catch (RaftlogException rejection) {
      Map<String, Object> known = fieldsAt(Consumers.featureLevelAfter(cluster, rejection));
      if (known.equals(fields)) {
        throw rejection;
      }
      status = call.apply(request(known));
    }
    for (LaterSetting setting : laterSettings()) {
      if (!setting.isTaken().test(status)) {
        requireUnused(setting);
      }
    }
    return status;
  }

  private Request request(Map<String, Object> body) {
    return Request.put("declare consumer " + name, Consumers.path(name)).json(body);
  }

  /**
   * A limit may differ, because somebody else can change it. A longer delay stays while a shorter
   * one waits for other workers.
   */
  private List<LaterSetting> laterSettings() {
    Duration delay = WireDurations.parse(fields.getOrDefault("delay", "0ms").toString());
    return List.of(
        new LaterSetting("delay", 5, status -> status.delay().compareTo(delay) >= 0),
        new LaterSetting("attempt_timeout", 5, status -> status.attemptTimeout().isPresent()),
        new LaterSetting("max_leases", 6, status -> status.maxLeases().isPresent()),
        new LaterSetting("max_rate", 6, status -> status.maxRate().isPresent()));
  }

  private Map<String, Object> fieldsAt(long level) {
    Map<String, Object> known = new HashMap<>(fields);
    for (LaterSetting setting : laterSettings()) {
      if (setting.level() > level) {
        requireUnused(setting);
        known.remove(setting.field());
      }
    }
    return known;
  }

  private void requireUnused(LaterSetting setting) {
    if (!NO_LIMIT.contains(fields.getOrDefault(setting.field(), 0))) {
      throw Consumers.unavailable("declare consumer " + name + " with " + setting.field());
    }
  }
}
