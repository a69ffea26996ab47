package io.raftlog;

import java.util.Collections;
import java.util.List;
import java.util.Optional;

/** One request for several callers. It is cancelled when none of them waits for it. */
final class SharedRequest<P, O> {
  /** Turns the parts of callers into a request, and its response into their outcomes. */
  interface Codec<P, O> {
    Request encode(List<P> parts);

    /** A part without an outcome makes a request of its own. */
    List<Optional<O>> decode(Response response);

    /** Returns whether each part should make a request of its own after this failure. */
    boolean isRepeatedAlone(Failure failure);
  }

  private final String address;
  private final List<P> parts;
  private int callers;
  private Exchange exchange;

  SharedRequest(String address, List<P> parts) {
    this.address = address;
    this.parts = parts;
    callers = parts.size();
  }

  /** Returns an outcome for each part, or throws the failure of all. */
  List<Optional<O>> send(Transport transport, Codec<P, O> codec) throws InterruptedException {
    Exchange started = transport.start(address, codec.encode(parts));
    try (started) {
      watch(started);
      Response response = started.readAll(Deadline.after(Cluster.FOREVER));
      if (!Response.isSuccess(response.status())) {
        throw Failure.ofResponse(address, response);
      }
      List<Optional<O>> outcomes = codec.decode(response);
      if (outcomes.size() != parts.size()) {
        throw new Json.MalformedException("it lacks an outcome for each item");
      }
      return outcomes;
    } catch (Json.MalformedException error) {
      throw Failure.ofMalformed(address, error);
    } catch (Failure failure) {
      if (codec.isRepeatedAlone(failure)) {
        return Collections.nCopies(parts.size(), Optional.empty());
      }
      failure.isUncertain &= started.mayHaveArrived();
      throw failure;
    }
  }

  private synchronized void watch(Exchange started) {
    exchange = started;
    if (callers == 0) {
      exchange.close();
    }
  }

  synchronized void leave() {
    callers--;
    if (callers == 0 && exchange != null) {
      exchange.close();
    }
  }
}
