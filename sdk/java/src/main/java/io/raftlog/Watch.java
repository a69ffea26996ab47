package io.raftlog;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * Old and then new operations, without a gap or a repetition. A watch connects when it is first
 * read, outlasts outages, and throws a {@link RaftlogException} at a rejection or an interrupt. It
 * ends at {@link Selection.Builder#to}, or when it or its client is closed.
 *
 * <p>One thread at a time may read, and any thread may close. All ways of reading share one
 * position.
 */
public final class Watch implements Iterable<Operation>, AutoCloseable {
  private final WatchFeed feed;
  private volatile String resumeToken;

  /** The iterator whose {@code hasNext} has promised the next step, even after a close. */
  private Iterator<?> promiser;

  Watch(Cluster cluster, Selection selection, String resumeToken) {
    if (!resumeToken.matches("[!-~]*")) {
      throw new IllegalArgumentException(
          "the resume token is invalid: give it as a watch has returned it");
    }
    this.resumeToken = resumeToken;
    feed = new WatchFeed(cluster, selection, resumeToken);
  }

  /** Returns an iterator whose {@code hasNext} waits for the next operation. */
  @Override
  public Iterator<Operation> iterator() {
    return new WaitingIterator<>(this::awaitOperation, () -> take().orElseThrow());
  }

  /** Never splits, because a parallel stream would hold operations back until it has 1,024. */
  @Override
  public Spliterator<Operation> spliterator() {
    var operations = Spliterators.spliteratorUnknownSize(iterator(), Spliterator.ORDERED);
    return new Spliterators.AbstractSpliterator<>(Long.MAX_VALUE, Spliterator.ORDERED) {
      @Override
      public boolean tryAdvance(Consumer<? super Operation> action) {
        return operations.tryAdvance(action);
      }

      @Override
      public Spliterator<Operation> trySplit() {
        return null;
      }
    };
  }

  /** Returns the operations as a stream. Closing it closes the watch. */
  public Stream<Operation> stream() {
    return StreamSupport.stream(spliterator(), /* parallel= */ false).onClose(this::close);
  }

  /**
   * Returns the next operation, or nothing if none comes in this time or the watch {@link
   * #hasEnded}.
   */
  public Optional<Operation> poll(Duration timeout) {
    return awaitOperation(Deadline.after(timeout)) ? take() : Optional.empty();
  }

  /** Returns whether the watch is closed, or has returned all operations up to its last index. */
  public boolean hasEnded() {
    return feed.hasEnded();
  }

  /**
   * Returns the operations in batches. Store a batch's token in the same transaction as its
   * effects. Do that for an empty batch too, so that the position of a rare subject does not fall
   * out of retention.
   */
  public Iterable<Batch> batches() {
    return () -> new WaitingIterator<>(feed::awaitSubmissions, this::takeBatch);
  }

  /**
   * Returns the token that continues after all that was returned so far. It may be empty at first.
   */
  public String resumeToken() {
    return resumeToken;
  }

  /** Closes the connection. A waiting loop ends without an exception. */
  @Override
  public void close() {
    feed.close();
  }

  private boolean awaitOperation(Deadline deadline) {
    while (feed.await(deadline)) {
      if (feed.steps.element().operation().isPresent()) {
        return true;
      }
      take();
    }
    return false;
  }

  private Optional<Operation> take() {
    WatchFeed.Step step = feed.steps.remove();
    promiser = null;
    resumeToken = step.resumeToken();
    return step.operation();
  }

  private Batch takeBatch() {
    List<Operation> operations = new ArrayList<>();
    while (!feed.steps.isEmpty()) {
      take().ifPresent(operations::add);
    }
    return new Batch(operations, resumeToken, feed.expiry.through, feed.expiry.checksum);
  }

  private final class WaitingIterator<T> implements Iterator<T> {
    private final Predicate<Deadline> await;
    private final Supplier<T> take;

    WaitingIterator(Predicate<Deadline> await, Supplier<T> take) {
      this.await = await;
      this.take = take;
    }

    @Override
    public boolean hasNext() {
      if (promiser != this && await.test(Deadline.after(Cluster.FOREVER))) {
        promiser = this;
      }
      return promiser == this;
    }

    @Override
    public T next() {
      if (!hasNext()) {
        throw new NoSuchElementException("the watch has ended");
      }
      return take.get();
    }
  }
}
