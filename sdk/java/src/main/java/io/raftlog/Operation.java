package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * A committed operation.
 *
 * @param index its position in the log, from 1
 * @param time when the leader appended it; the epoch if that was before feature level 3
 * @param subject its subject, or an empty string
 * @param headers its headers
 * @param submitter the identity that appended it, or an empty string
 * @param data its bytes, which are not copied
 * @param submissionContinues whether the next operation of the log belongs to the same append
 * @param erased whether it is a stub, whose data and headers were erased
 * @param tags its tags in byte order, which a stub keeps
 */
public record Operation(
    long index,
    Instant time,
    String subject,
    Map<String, String> headers,
    String submitter,
    byte[] data,
    boolean submissionContinues,
    boolean erased,
    List<String> tags) {
  /** Copies the headers and the tags. */
  public Operation {
    headers = Map.copyOf(headers);
    tags = List.copyOf(tags);
  }

  /** Creates an operation without tags. */
  public Operation(
      long index,
      Instant time,
      String subject,
      Map<String, String> headers,
      String submitter,
      byte[] data,
      boolean submissionContinues,
      boolean erased) {
    this(index, time, subject, headers, submitter, data, submissionContinues, erased, List.of());
  }

  static Operation fromJson(Json json) {
    return fromJson(json, json.bytes("data"));
  }

  static Operation fromJson(Json json, byte[] data) {
    return new Operation(
        json.number("index"),
        json.time("time").orElse(Instant.EPOCH),
        json.text("subject", ""),
        json.get("headers").asTexts(),
        json.text("submitter", ""),
        data,
        json.flag("submission_continues"),
        json.flag("erased"),
        json.has("tags") ? json.get("tags").asTextList() : List.of());
  }

  /** Returns the data as UTF-8, with U+FFFD for other bytes. */
  public String text() {
    return new String(data, UTF_8);
  }

  private List<Object> values() {
    return List.of(
        index,
        time,
        subject,
        headers,
        submitter,
        ByteBuffer.wrap(data),
        submissionContinues,
        erased,
        tags);
  }

  /** Compares all components, and the data by their content. */
  @Override
  public boolean equals(Object other) {
    return other instanceof Operation operation && values().equals(operation.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  /** Omits the data and the headers, which may be personal. */
  @Override
  public String toString() {
    return "Operation[index=" + index + ", subject=" + subject + ", " + data.length + " bytes]";
  }
}
