package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.ConnectException;
import java.net.http.HttpHeaders;
import java.nio.channels.UnresolvedAddressException;
import java.security.cert.CertificateException;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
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
          "the URL and headers are too long: use fewer subjects and prefixes, or a shorter token");

  /** A wrong header of a proxy must not stop a worker for days. */
  private static final Duration RETRY_AFTER_MAX = Duration.ofMinutes(5);

  boolean isUncertain = true;
  boolean isFinal;
  Duration retryAfter = Duration.ZERO;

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
    failure.retryAfter =
        Deadline.min(Deadline.max(retryAfter(response.headers()), Duration.ZERO), RETRY_AFTER_MAX);
    return failure;
  }

  /** The header has seconds or a date. A date is compared with the server's clock if possible. */
  private static Duration retryAfter(HttpHeaders headers) {
    Optional<String> given = headers.firstValue("retry-after");
    Instant sent = headers.firstValue("date").flatMap(Failure::parseDate).orElseGet(Instant::now);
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

  static Failure ofConnection(String address, Throwable error) {
    return new Failure(address + ": " + describe(error), "", Map.of(), error);
  }

  /** The JDK's errors of connecting have no message. */
  private static String describe(Throwable error) {
    if (hasCause(error, UnresolvedAddressException.class)) {
      return "the host is unknown";
    }
    if (hasCause(error, CertificateException.class)) {
      return "its certificate is not trusted: check its names and dates, and give its CA in caFile";
    }
    if (hasCause(error, SSLHandshakeException.class)) {
      return "the TLS handshake has failed: " + error.getMessage();
    }
    return error instanceof ConnectException ? "cannot connect" : error.toString();
  }

  private static boolean hasCause(Throwable error, Class<?> type) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).anyMatch(type::isInstance);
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
