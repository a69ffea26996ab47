package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.ConnectException;
import java.net.UnknownHostException;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import javax.net.ssl.SSLHandshakeException;

/**
 * A failed attempt: whether it may have taken effect, and whether and when to repeat it. It never
 * leaves the package.
 */
final class Failure extends RaftlogException {
  private static final long serialVersionUID = 1;

  /** These reasons come with a status that is retried otherwise. */
  private static final Set<String> FINAL_REASONS =
      Set.of("DISK_FULL", "FEATURE_UNAVAILABLE", "SEQUENCE_REUSED", "SEQUENCE_FORGOTTEN");

  /** A proxy gives no reason. */
  private static final Map<Integer, String> DENIALS =
      Map.of(401, "UNAUTHENTICATED", 403, "FORBIDDEN");

  /** A node rejects such a request without a problem document. */
  private static final Map<String, String> HEAD_TOO_LONG =
      Map.of(
          "reason",
          "INVALID_REQUEST",
          "detail",
          "the URL and headers are too long: use fewer subjects, prefixes or tags, or a shorter"
              + " token");

  /** A wrong header of a proxy must not stop a worker for days. */
  private static final Duration RETRY_AFTER_MAX = Duration.ofMinutes(5);

  private static final Set<Integer> TEMPORARY_STATUSES = Set.of(429, 503);
  private static final Duration ITEM_RETRY_AFTER = Duration.ofSeconds(1);

  /** The status of the whole response, or 0. */
  int responseStatus;

  boolean isUncertain = true;
  boolean isFinal;
  Duration retryAfter = Duration.ZERO;

  /** The two sides disagree about TLS. Another node may still serve the request. */
  boolean isTlsMismatch;

  Failure(String message, String reason) {
    this(message, reason, Map.of(), null);
  }

  Failure(String message, String reason, Map<String, String> details, Throwable cause) {
    super(message, reason, details, cause);
  }

  /** Returns the failure that a problem document, or the lack of one, stands for. */
  static Failure ofProblem(String address, int status, String body) {
    Map<String, String> problem;
    try {
      problem = Json.parse(body).asTexts();
    } catch (Json.MalformedException fromProxy) {
      problem = status == 414 || status == 431 ? HEAD_TOO_LONG : Map.of();
    }
    return ofProblem(address, status, problem);
  }

  /** The failure of one item waits as long as Retry-After would say for a whole request. */
  static Failure ofItem(String address, Json problem) {
    Map<String, String> fields = problem.asTexts();
    int status = (int) Json.numberOrZero(fields.getOrDefault("status", ""));
    Failure failure = ofProblem(address, status, fields);
    failure.retryAfter = TEMPORARY_STATUSES.contains(status) ? ITEM_RETRY_AFTER : Duration.ZERO;
    return failure;
  }

  private static Failure ofProblem(String address, int status, Map<String, String> problem) {
    String reason = problem.getOrDefault("reason", DENIALS.getOrDefault(status, ""));
    String detail = problem.getOrDefault("detail", "status " + status);
    var failure = new Failure(address + ": " + detail, reason, problem, null);
    failure.isUncertain = !"no".equals(problem.get("appended")) && !DENIALS.containsKey(status);
    failure.isFinal =
        FINAL_REASONS.contains(reason) || (status < 500 && status != 408 && status != 429);
    return failure;
  }

  static Failure ofResponse(String address, Response response) {
    if (response.status() < 400) {
      return new Failure(address + ": unexpected redirect", "");
    }
    Failure failure = ofProblem(address, response.status(), new String(response.body(), UTF_8));
    failure.responseStatus = response.status();
    failure.retryAfter =
        Deadline.min(Deadline.max(retryAfter(response.head()), Duration.ZERO), RETRY_AFTER_MAX);
    return failure;
  }

  /** The header has seconds or a date. A date is compared with the server's clock if possible. */
  private static Duration retryAfter(ResponseHead head) {
    Optional<String> given = head.header("retry-after");
    Instant sent = head.header("date").flatMap(Failure::parseDate).orElseGet(Instant::now);
    Duration seconds = Duration.ofSeconds(Json.numberOrZero(given.orElse("0")));
    return given
        .flatMap(Failure::parseDate)
        .map(end -> Duration.between(sent, end))
        .orElse(seconds);
  }

  private static Optional<Instant> parseDate(String text) {
    try {
      return Optional.of(DateTimeFormatter.RFC_1123_DATE_TIME.parse(text, Instant::from));
    } catch (DateTimeException error) {
      return Optional.empty();
    }
  }

  static Failure ofMalformed(String address, Json.MalformedException error) {
    return new Failure(address + ": the response is not that of a node: " + error.getMessage(), "");
  }

  /** The volume is the one from which the client has its credentials. */
  static Failure ofConnection(String address, Throwable error, Optional<Volume> volume) {
    Optional<String> mismatch = TlsMismatch.describe(address, error);
    String problem =
        mismatch
            .map(text -> text + volume.map(Volume::advice).orElse(""))
            .orElseGet(() -> describe(error));
    var failure = new Failure(address + ": " + problem, "", Map.of(), error);
    failure.isTlsMismatch = mismatch.isPresent();
    failure.isUncertain = mismatch.isEmpty();
    return failure;
  }

  private static String describe(Throwable error) {
    if (TlsMismatch.hasCause(error, UnknownHostException.class)) {
      return "the host is unknown";
    }
    if (TlsMismatch.hasCause(error, SSLHandshakeException.class)) {
      return "the TLS handshake has failed: " + error.getMessage();
    }
    return error instanceof ConnectException ? "cannot connect" : error.toString();
  }

  /** Returns how much it says about a call that runs out of time. */
  int weight() {
    if (!reason().isEmpty()) {
      return 2;
    }
    return isTlsMismatch ? 1 : 0;
  }

  boolean isExpired() {
    return reason().equals("OUT_OF_RANGE") && details().containsKey("expired_through");
  }

  /** Returns the exception that ends the call. */
  RaftlogException toException(String action) {
    String message = "cannot " + action + ": " + getMessage();
    return isExpired()
        ? new ExpiredException(message, this)
        : new RaftlogException(message, reason(), details(), getCause());
  }
}
