package io.raftlog;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.SSLContext;

/**
 * One request and its response.
 *
 * <p>A name server, a supplier of tokens and a write can block without a limit. So a thread of the
 * transport sends the request, and the caller only waits at a queue.
 */
final class Exchange implements AutoCloseable {
  private static final int PIECES_AHEAD = 16;
  private static final int FIRST_SERVER_ERROR = 500;

  /** No response or event of a node comes near this size. */
  static final int BYTES_MAX = 128 << 20;

  private enum RequestState {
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
  private final AtomicReference<RequestState> state = new AtomicReference<>(RequestState.UNSENT);
  private final Semaphore room = new Semaphore(PIECES_AHEAD);
  private volatile ResponseHead head;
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
      Request authorized =
          transport
              .token()
              .map(token -> request.header("authorization", "Bearer " + token))
              .orElse(request);
      hasCredentials = true;
      sendThrough(transport.pool(address), transport.tls(), authorized);
      return new Signal(null, null);
    } catch (Failure failure) {
      return new Signal(null, failure);
    } catch (IOException | InterruptedException | RuntimeException | Error error) {
      return new Signal(null, Failure.ofConnection(address, error, transport.volume));
    }
  }

  private void sendThrough(ConnectionPool pool, SSLContext tls, Request authorized)
      throws IOException, InterruptedException {
    Connection connection = pool.acquire(tls);
    boolean isReusable = false;
    try {
      boolean isWritten = write(connection, authorized);
      ResponseReader response = connection.response();
      head = response.readHead();
      for (var piece = response.readPiece(); piece.isPresent(); piece = response.readPiece()) {
        room.acquire();
        signals.add(new Signal(piece.get(), null));
      }
      isReceived = true;
      isReusable = isWritten && response.keepsConnection();
    } finally {
      if (isReusable) {
        pool.release(connection, tls);
      } else {
        connection.close();
      }
      if (head == null || head.status() >= FIRST_SERVER_ERROR) {
        pool.avoid(connection.peer);
      }
    }
  }

  /** Returns false if the server has stopped reading. Its response may say why. */
  private boolean write(Connection connection, Request authorized) throws InterruptedException {
    String text = connection.encode(authorized);
    if (!state.compareAndSet(RequestState.UNSENT, RequestState.SENT)) {
      throw new InterruptedException();
    }
    try {
      connection.write(text, authorized.body());
      return true;
    } catch (IOException broken) {
      return false;
    }
  }

  /** After a close, false proves that the request has no effect. */
  boolean mayHaveArrived() {
    return state.get() != RequestState.WITHHELD;
  }

  String address() {
    return address;
  }

  /** The head is there once {@link #read} has returned bytes. */
  ResponseHead head() {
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
    room.release();
    return Optional.of(signal.piece());
  }

  Response readAll(Deadline deadline) throws InterruptedException {
    var body = new ByteArrayOutputStream();
    while (!hasEnded) {
      collect(body, read(deadline.left()).orElseThrow(this::silence));
    }
    return new Response(head, body.toByteArray());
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
    state.compareAndSet(RequestState.UNSENT, RequestState.WITHHELD);
    if (!isReceived && sender.cancel(/* mayInterruptIfRunning= */ true)) {
      signals.add(new Signal(null, new Failure(address + ": the request was cancelled", "")));
    }
  }
}
