package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * A request to any node.
 *
 * @param action for messages: "cannot ACTION"
 * @param target the path and the query
 * @param waiting the time for which the node may hold the request on purpose
 */
record Request(
    String action,
    String method,
    String target,
    Map<String, String> headers,
    byte[] body,
    Duration waiting) {
  private static final String WORKER_HEADER = "Raftlog-Worker";

  private Request(String action, String method, String path) {
    this(action, method, path, Map.of(), new byte[0], Duration.ZERO);
  }

  static Request get(String action, String path) {
    return new Request(action, "GET", path);
  }

  static Request post(String action, String path) {
    return new Request(action, "POST", path);
  }

  static Request put(String action, String path) {
    return new Request(action, "PUT", path);
  }

  static Request delete(String action, String path) {
    return new Request(action, "DELETE", path);
  }

  static String encode(String text) {
    return URLEncoder.encode(Utf8.requireEncodable(text), UTF_8).replace("+", "%20");
  }

  /** Omits a parameter that is null, and repeats one that is a collection. */
  Request query(String name, Object value) {
    if (value == null) {
      return this;
    }
    var longer = new StringBuilder(target);
    for (Object item : value instanceof Collection<?> items ? items : List.of(value)) {
      longer.append(longer.indexOf("?") < 0 ? '?' : '&');
      longer.append(name).append('=').append(encode(item.toString()));
    }
    return new Request(action, method, longer.toString(), headers, body, waiting);
  }

  Request query(Map<String, ?> parameters) {
    Request request = this;
    for (var parameter : parameters.entrySet()) {
      request = request.query(parameter.getKey(), parameter.getValue());
    }
    return request;
  }

  Request header(String name, String value) {
    var more = new HashMap<>(headers);
    more.put(name, value);
    return new Request(action, method, target, more, body, waiting);
  }

  Request body(byte[] bytes) {
    return new Request(action, method, target, headers, bytes, waiting);
  }

  Request json(Object value) {
    return header("content-type", "application/json").body(Json.write(value));
  }

  Request waiting(Duration time) {
    return new Request(action, method, target, headers, body, time);
  }

  boolean isAboutConsumers() {
    return target.startsWith("/v1/consumers");
  }

  Request ofWorker(WorkerName name) {
    return header(WORKER_HEADER, name.text());
  }

  boolean isOfWorker() {
    return headers.containsKey(WORKER_HEADER);
  }
}
