package io.raftlog;

import java.util.ArrayList;
import java.util.List;
import java.util.OptionalLong;

/** A part of a read, and the index at which the next part begins. */
record ReadPage(History history, OptionalLong next) {
  static ReadPage fromResponse(Response response) {
    var body = Attachments.detach(response.body());
    return fromJson(body.document(), body);
  }

  static ReadPage fromJson(Json json, Attachments attachments) {
    List<Operation> operations = new ArrayList<>();
    for (Json operation : json.list("operations")) {
      operations.add(attachments.toOperation(operation));
    }
    OptionalLong next = json.optionalNumber("next");
    long searchedThrough = next.isEmpty() ? json.number("searched_through") : 0;
    return new ReadPage(
        new History(
            operations,
            searchedThrough,
            json.number("expired_through", 0),
            json.number("expiry_checksum", 0)),
        next);
  }
}
