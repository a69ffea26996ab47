package io.raftlog;

import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * A page of subjects.
 *
 * @param subjects its subjects, in byte order
 * @param next the query for the next page, which shows the same moment, unless this is the last
 * @param searchedThrough the index after which a watch continues without a gap
 */
public record SubjectPage(List<Entry> subjects, Optional<SubjectQuery> next, long searchedThrough) {
  /** Copies the list. */
  public SubjectPage {
    subjects = List.copyOf(subjects);
  }

  static SubjectPage fromJson(Json json, SubjectQuery query) {
    long searchedThrough = json.number("searched_through");
    return new SubjectPage(
        json.list("subjects").stream().map(Entry::fromJson).toList(),
        json.optionalText("next").map(last -> query.continuedAfter(last, searchedThrough)),
        searchedThrough);
  }

  /**
   * A subject in a page.
   *
   * @param subject the subject
   * @param index the index of its latest operation
   * @param time the time of that operation
   * @param operation that operation, with {@link SubjectQuery.Builder#withOperations}
   */
  public record Entry(String subject, long index, Instant time, Optional<Operation> operation) {
    static Entry fromJson(Json json) {
      return new Entry(
          json.text("subject"),
          json.number("index"),
          json.time("time").orElse(Instant.EPOCH),
          json.has("operation")
              ? Optional.of(Operation.fromJson(json.get("operation")))
              : Optional.empty());
    }
  }
}
