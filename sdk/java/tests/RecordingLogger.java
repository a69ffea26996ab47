import java.text.MessageFormat;
import java.util.List;
import java.util.ResourceBundle;
import java.util.concurrent.CopyOnWriteArrayList;

/** Keeps the warnings of a client. */
final class RecordingLogger implements System.Logger {
  final List<String> warnings = new CopyOnWriteArrayList<>();

  @Override
  public String getName() {
    return "test";
  }

  @Override
  public boolean isLoggable(Level level) {
    return level.getSeverity() >= Level.WARNING.getSeverity();
  }

  @Override
  public void log(Level level, ResourceBundle bundle, String message, Throwable thrown) {
    if (isLoggable(level)) {
      warnings.add(message);
    }
  }

  @Override
  public void log(Level level, ResourceBundle bundle, String format, Object... values) {
    boolean isLiteral = values == null || values.length == 0;
    log(level, bundle, isLiteral ? format : MessageFormat.format(format, values), (Throwable) null);
  }
}
