package io.raftlog;

import java.util.ArrayList;
import java.util.List;
import java.util.OptionalLong;

/** Reads page by page, at any node, and never passes off a part of the log as all of it. */
final class ReadCall {
  private record Page(History history, OptionalLong next) {
    static Page fromJson(Json json) {
      List<Operation> operations =
          json.list("operations").stream().map(Operation::fromJson).toList();
      OptionalLong next = json.optionalNumber("next");
      long searchedThrough = next.isEmpty() ? json.number("searched_through") : 0;
      return new Page(
          new History(
              operations,
              searchedThrough,
              json.number("expired_through", 0),
              json.number("expiry_checksum", 0)),
          next);
    }
  }

  private ReadCall() {}

  static History run(Cluster cluster, Selection selection) {
    List<Operation> operations = new ArrayList<>();
    var expiry = new ExpiryTracker(selection);
    Request anyPage = selection.toRequest("read").query("page", true);
    Request request = anyPage.query(selection.start);
    while (true) {
      Page page = cluster.call(expiry.addTo(request), Page::fromJson);
      History part = page.history();
      expiry.observe(part.expiredThrough(), part.expiryChecksum());
      operations.addAll(part.operations());
      if (page.next().isEmpty()) {
        return new History(operations, part.searchedThrough(), expiry.through, expiry.checksum);
      }
      request = anyPage.query("from", page.next().getAsLong());
    }
  }
}
