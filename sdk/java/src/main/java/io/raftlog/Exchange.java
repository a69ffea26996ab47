package io.raftlog;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/**
 * One request and its response.
 *
 * <p>The JDK's timeout ends at the headers, its streams ignore interrupts in version 17, and its
 * futures complete in the common pool. So a thread of the transport sends the request, and the
 * caller only waits at a queue.
 */
final class Exchange implements AutoCloseable {
  private static final int PIECES_AHEAD = 16;

  /** No response or event of a node comes near this size. */
  static final int BYTES_MAX = 128 << 20;

  private enum BodyState {
    UNSENT,
    SENT,
    WITHHELD
  }

  /** A piece of the response's body, a failure, or with neither the end. */
  private record Signal(byte[] piece, Failure failure) {}

  private final String address;
  private final Request request;
  private final FutureTask<Void> sender;
  private final BlockingQueue<Signal> signals = new LinkedBlockingQueue<>();
  private final AtomicReference<BodyState> bodyState = new AtomicReference<>(BodyState.UNSENT);
  private volatile HttpResponse.ResponseInfo head;
  private volatile Flow.Subscription subscription;
  private volatile boolean isReceived;
  private volatile boolean hasCredentials;
  private boolean hasEnded;

  Exchange(Transport transport, String address, Request request) {
    this.address = address;
    this.request = request;
    sender = new FutureTask<>(() -> signals.add(send(transport)), null);
  }

  /** Runs in a thread of the transport until the response is complete or closed. */
  void run() {
    sender.run();
  }

  private Signal send(Transport transport) {
    try {
      HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(address + request.target()));
      if (!request.method().equals("GET")) {
        builder.method(request.method(), body());
      }
      request.headers().forEach(builder::header);
      transport.token().ifPresent(token -> builder.header("authorization", "Bearer " + token));
      hasCredentials = true;
      transport.send(
          builder.build(),
          info -> {
            head = info;
            return new Receiver();
          });
      return new Signal(null, null);
    } catch (Failure failure) {
      return new Signal(null, failure);
    } catch (IOException | InterruptedException | RuntimeException | Error error) {
      return new Signal(null, Failure.ofConnection(address, error));
    }
  }

  /** The JDK asks for the body once it has a connection. After a close, it does not get it. */
  private HttpRequest.BodyPublisher body() {
    if (request.body().length == 0) {
      return HttpRequest.BodyPublishers.noBody();
    }
    Flow.Publisher<ByteBuffer> guarded =
        subscriber -> {
          bodyState.compareAndSet(BodyState.UNSENT, BodyState.SENT);
          byte[] bytes = bodyState.get() == BodyState.SENT ? request.body() : new byte[0];
          HttpRequest.BodyPublishers.ofByteArray(bytes).subscribe(subscriber);
        };
    return HttpRequest.BodyPublishers.fromPublisher(guarded, request.body().length);
  }

  /** After a close, false proves that the request has no effect. */
  boolean mayHaveArrived() {
    return request.body().length == 0 || bodyState.get() != BodyState.WITHHELD;
  }

  String address() {
    return address;
  }

  /** The head is there once {@link #read} has returned bytes. */
  HttpResponse.ResponseInfo head() {
    return head;
  }

  /** Returns whether {@link #read} need not wait. */
  boolean isReadable() {
    return !signals.isEmpty();
  }

  boolean hasEnded() {
    return hasEnded;
  }

  /** Returns the next piece of the body, which has no bytes at the end, or nothing in this time. */
  Optional<byte[]> read(Duration time) throws InterruptedException {
    Signal signal = signals.poll(time.toNanos(), TimeUnit.NANOSECONDS);
    if (signal == null) {
      return Optional.empty();
    }
    if (signal.failure() != null) {
      throw signal.failure();
    }
    if (signal.piece() == null) {
      hasEnded = true;
      return Optional.of(new byte[0]);
    }
    if (!isReceived) {
      subscription.request(1);
    }
    return Optional.of(signal.piece());
  }

  Response readAll(Deadline deadline) throws InterruptedException {
    var body = new ByteArrayOutputStream();
    while (!hasEnded) {
      collect(body, read(deadline.left()).orElseThrow(this::silence));
    }
    return new Response(head.statusCode(), head.headers(), body.toByteArray());
  }

  static void collect(ByteArrayOutputStream body, byte[] piece) {
    if (body.size() > BYTES_MAX) {
      throw new Json.MalformedException("it is too long");
    }
    body.writeBytes(piece);
  }

  Failure silence() {
    return new Failure(
        address + (hasCredentials ? ": no response" : ": the request or its token was not ready"),
        "");
  }

  /** Any thread may call this. It closes the connection unless the response is complete. */
  @Override
  public void close() {
    bodyState.compareAndSet(BodyState.UNSENT, BodyState.WITHHELD);
    if (!isReceived && sender.cancel(/* mayInterruptIfRunning= */ true)) {
      if (subscription != null) {
        subscription.cancel();
      }
      signals.add(new Signal(null, new Failure(address + ": the request was cancelled", "")));
    }
  }

  private final class Receiver implements HttpResponse.BodySubscriber<Void> {
    private final CompletableFuture<Void> done = new CompletableFuture<>();

    @Override
    public CompletionStage<Void> getBody() {
      return done;
    }

    @Override
    public void onSubscribe(Flow.Subscription given) {
      subscription = given;
      if (sender.isCancelled()) {
        given.cancel();
      } else {
        given.request(PIECES_AHEAD);
      }
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
      ByteBuffer piece =
          ByteBuffer.allocate(buffers.stream().mapToInt(ByteBuffer::remaining).sum());
      buffers.forEach(piece::put);
      signals.add(new Signal(piece.array(), null));
    }

    @Override
    public void onError(Throwable error) {
      done.completeExceptionally(error);
    }

    @Override
    public void onComplete() {
      isReceived = true;
      done.complete(null);
    }
  }
}
