package io.raftlog;

import java.util.Map;

/** The name of a consumer, and its settings as the fields of a request. */
record ConsumerDeclaration(String name, Map<String, Object> fields) {
  Request toRequest() {
    return Request.put("declare consumer " + name, Consumers.path(name)).json(fields);
  }
}
