package io.raftlog;

import java.text.MessageFormat;
import java.util.Objects;
import java.util.ResourceBundle;
import java.util.stream.Stream;

/**
 * A logger of java.util.logging that prints to stderr once that has removed its handlers. It does
 * so in a shutdown hook, while workers drain in another.
 */
final class ShutdownProofLogger implements System.Logger {
  private final System.Logger logger;

  /** The shutdown resets the levels too. */
  private final boolean wantsWarnings;

  private ShutdownProofLogger(System.Logger logger) {
    this.logger = logger;
    wantsWarnings = logger.isLoggable(Level.WARNING);
  }

  /** Returns the logger of any other library as it is. */
  static System.Logger around(System.Logger logger) {
    boolean isOfJdk = "java.logging".equals(logger.getClass().getModule().getName());
    return isOfJdk ? new ShutdownProofLogger(logger) : logger;
  }

  @Override
  public String getName() {
    return logger.getName();
  }

  @Override
  public boolean isLoggable(Level level) {
    return logger.isLoggable(level);
  }

  @Override
  public void log(Level level, ResourceBundle bundle, String format, Object... values) {
    boolean isPlain = values == null || values.length == 0;
    log(level, bundle, isPlain ? format : MessageFormat.format(format, values), (Throwable) null);
  }

  /**
   * It looks for handlers afterwards, so a line may come twice during the reset, but not vanish.
   */
  @Override
  public void log(Level level, ResourceBundle bundle, String line, Throwable thrown) {
    logger.log(level, bundle, line, thrown);
    if (wantsWarnings && JvmShutdown.hasBegun() && !hasHandlers()) {
      System.err.println(getName() + " " + level + ": " + line);
      if (thrown != null) {
        thrown.printStackTrace();
      }
    }
  }

  private boolean hasHandlers() {
    return Stream.iterate(
            java.util.logging.Logger.getLogger(getName()),
            Objects::nonNull,
            child -> child.getUseParentHandlers() ? child.getParent() : null)
        .anyMatch(each -> each.getHandlers().length > 0);
  }
}
