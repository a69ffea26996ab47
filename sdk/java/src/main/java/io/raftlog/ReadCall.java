package io.raftlog;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;

/** Reads page by page, at any node, and never passes off a part of the log as all of it. */
final class ReadCall {
  private ReadCall() {}

  /** Each page asks for the cluster, whose timeout is its time limit. */
  static History run(Supplier<Cluster> ofPage, Loads loads, Selection selection) {
    List<Operation> operations = new ArrayList<>();
    var expiry = new ExpiryTracker(selection);
    Request anyPage =
        selection.toRequest("read").query("page", true).header("accept", Attachments.ACCEPTED);
    ReadPage page =
        loads.firstPage(ofPage.get(), selection, expiry.addTo(anyPage.query(selection.start)));
    while (true) {
      History part = page.history();
      expiry.observe(part.expiredThrough(), part.expiryChecksum());
      operations.addAll(part.operations());
      if (page.next().isEmpty()) {
        return new History(operations, part.searchedThrough(), expiry.through, expiry.checksum);
      }
      Request request = expiry.addTo(anyPage.query("from", page.next().getAsLong()));
      Cluster cluster = ofPage.get();
      page =
          cluster.callRaw(
              request, cluster.timeout(), ReadPage::fromResponse, new Attempts(cluster));
    }
  }
}
