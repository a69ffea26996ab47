package io.raftlog;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * Selects the operations that have one of the subjects or prefixes, and all tags of one of the
 * alternatives. A part without entries selects everything.
 */
record Filter(List<String> subjects, List<String> prefixes, List<List<String>> tags) {
  Filter {
    subjects = List.copyOf(subjects);
    prefixes = List.copyOf(prefixes);
    tags = List.copyOf(tags);
  }

  static Filter ofSubject(String subject) {
    return new Filter(List.of(subject), List.of(), List.of());
  }

  /** A URL joins the tags of an alternative with commas. The cluster checks the rest. */
  static List<String> alternative(String... tags) {
    List<String> all = List.of(tags);
    if (all.isEmpty() || all.stream().anyMatch(tag -> tag.isEmpty() || tag.contains(","))) {
      throw new IllegalArgumentException(
          "the tags of a filter are invalid: give at least one, none empty or with a comma");
    }
    return all;
  }

  boolean isEmpty() {
    return subjects.isEmpty() && prefixes.isEmpty() && tags.isEmpty();
  }

  /** Returns whether a shared request may serve a read with it. */
  boolean isOfLoad() {
    return !tags.isEmpty() || (!subjects.isEmpty() && prefixes.isEmpty());
  }

  /** Returns the subject that all selected operations have, if there is one. */
  Optional<String> onlySubject() {
    return subjects.size() == 1 && prefixes.isEmpty()
        ? Optional.of(subjects.getFirst())
        : Optional.empty();
  }

  /** Returns the number of characters in its entries. */
  long length() {
    return lengthOf(subjects)
        + lengthOf(prefixes)
        + tags.stream().mapToLong(Filter::lengthOf).sum();
  }

  private static long lengthOf(List<String> texts) {
    return texts.stream().mapToLong(String::length).sum();
  }

  Request addTo(Request request) {
    return request
        .query("subject", subjects)
        .query("prefix", prefixes)
        .query("tags", tags.stream().map(all -> String.join(",", all)).toList());
  }

  /** It has no empty field, which a node without tags would refuse. */
  Map<String, Object> toJson() {
    Map<String, Object> json = new HashMap<>();
    json.put("subjects", subjects.isEmpty() ? null : subjects);
    json.put("prefixes", prefixes.isEmpty() ? null : prefixes);
    json.put("tags", tags.isEmpty() ? null : tags);
    return json;
  }

  Map<String, Object> toCondition(long unchangedSince) {
    if (isEmpty()) {
      return Map.of("all", true, "unchanged_since", unchangedSince);
    }
    // A node without tags knows only this form.
    if (tags.isEmpty() && onlySubject().isPresent()) {
      return Map.of("subject", subjects.getFirst(), "unchanged_since", unchangedSince);
    }
    Map<String, Object> json = toJson();
    json.put("unchanged_since", unchangedSince);
    return json;
  }
}
