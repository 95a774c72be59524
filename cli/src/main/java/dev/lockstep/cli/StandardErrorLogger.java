package dev.lockstep.cli;

import dev.lockstep.block.text.ControlCharacters;
import dev.lockstep.cli.common.Log;
import dev.lockstep.cli.common.Timestamps;
import java.io.PrintWriter;
import java.io.Writer;
import java.time.Instant;
import org.jspecify.annotations.Nullable;
import org.slf4j.Marker;
import org.slf4j.event.Level;
import org.slf4j.helpers.LegacyAbstractLogger;
import org.slf4j.helpers.MessageFormatter;

/// Writes log lines to standard error, in the form `2026-03-01T12:30:01.250+01:00 [nbd-loop-1-1]
/// WARN NbdServer - the message`.
final class StandardErrorLogger extends LegacyAbstractLogger {
    private static final long serialVersionUID = 1;

    private final String shortName;

    StandardErrorLogger(String name) {
        this.name = name;
        shortName = name.substring(name.lastIndexOf('.') + 1);
    }

    @Override
    public boolean isTraceEnabled() {
        return Log.isEnabled(Level.TRACE, name);
    }

    @Override
    public boolean isDebugEnabled() {
        return Log.isEnabled(Level.DEBUG, name);
    }

    @Override
    public boolean isInfoEnabled() {
        return Log.isEnabled(Level.INFO, name);
    }

    @Override
    public boolean isWarnEnabled() {
        return Log.isEnabled(Level.WARN, name);
    }

    @Override
    public boolean isErrorEnabled() {
        return Log.isEnabled(Level.ERROR, name);
    }

    @Override
    protected @Nullable String getFullyQualifiedCallerName() {
        return null;
    }

    /// Writes the message and its stack trace in one call, so that threads do not interleave.
    @Override
    protected void handleNormalizedLoggingCall(
            Level level,
            @Nullable Marker marker,
            String message,
            Object @Nullable [] arguments,
            @Nullable Throwable thrown) {
        Thread thread = Thread.currentThread();
        String line = "%s [%s] %s %s - %s"
                .formatted(
                        Timestamps.format(Instant.now()),
                        thread.getName().isEmpty() ? "thread-" + thread.threadId() : thread.getName(),
                        level,
                        shortName,
                        MessageFormatter.basicArrayFormat(message, arguments));
        StringBuilder text = new StringBuilder(ControlCharacters.escape(line)).append('\n');
        if (thrown != null) {
            thrown.printStackTrace(new PrintWriter(Writer.nullWriter()) {
                /// Receives each line of the trace, which is indented with tabs.
                @Override
                public void println(@Nullable Object traced) {
                    String whole = String.valueOf(traced);
                    String rest = whole.stripLeading();
                    text.repeat('\t', whole.length() - rest.length());
                    text.append(ControlCharacters.escape(rest)).append('\n');
                }
            });
        }
        Log.write(text.toString());
    }
}
