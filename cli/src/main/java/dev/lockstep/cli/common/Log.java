package dev.lockstep.cli.common;

import dev.lockstep.block.Urls;
import dev.lockstep.nbd.FailureLog;
import java.time.Duration;
import java.time.Instant;
import java.util.Locale;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// The log level of the process. Thread-safe.
public final class Log {
    private static final String LEVEL_VARIABLE = "LOCKSTEP_LOG";

    /// A threshold above all levels.
    private static final int OFF = Level.ERROR.toInt() + 1;

    /// Prefix of Netty's loggers. They log only errors, unless the level is trace.
    private static final String LIBRARY = "io.netty.";

    /// Prefix of the loggers for state changes (role, disk state, connection, arbiter). Their INFO
    /// messages are shown at the default level.
    private static final String STATE_CHANGES = "dev.lockstep.state.";

    /// Whether the level was chosen by `LOCKSTEP_LOG`, which then applies to state changes too.
    private static volatile boolean explicit;

    /// The lowest level that is logged.
    private static volatile int threshold = Level.WARN.toInt();

    /// The longest wait for a blocked log. It is well below a pair's default heartbeat time-out.
    private static final Duration WRITE_TIMEOUT = Duration.ofMillis(250);

    /// Null while the threads that log write their entries themselves.
    private static volatile @Nullable LogWriter writer;

    private Log() {}

    /// Keeps a blocked standard error from stopping the threads that log, from now on.
    public static void neverBlock() {
        if (writer == null) {
            writer = new LogWriter(Log::print, WRITE_TIMEOUT);
        }
    }

    /// Makes the log of a server work when standard error is blocked, and when the process has no descriptor left
    /// to read the time zone's files.
    public static void prepareForFailures() {
        neverBlock();
        String _ = Timestamps.format(Instant.now());
    }

    /// Writes an entry to standard error.
    public static void write(String entry) {
        LogWriter current = writer;
        try {
            if (current == null) {
                print(entry);
            } else {
                current.accept(entry);
            }
        } catch (OutOfMemoryError _) {
            // A virtual thread that prints or waits may need a new platform thread. At the process's limit of threads,
            // the caller must still handle the failure that it logs.
        }
    }

    private static void print(String entry) {
        System.err.print(Urls.redact(entry));
        System.err.flush();
    }

    /// Sets the level.
    ///
    /// @param verbosity the number of `-v` options; `LOCKSTEP_LOG` takes precedence
    public static void configure(int verbosity) {
        threshold = switch (verbosity) {
            case 0 -> Level.WARN.toInt();
            case 1 -> Level.INFO.toInt();
            default -> Level.DEBUG.toInt();
        };
        String variable = System.getenv(LEVEL_VARIABLE);
        if (variable != null && !variable.isEmpty()) {
            explicit = true;
            threshold = switch (variable.toLowerCase(Locale.ROOT)) {
                case "off" -> OFF;
                case "error" -> Level.ERROR.toInt();
                case "warn" -> Level.WARN.toInt();
                case "info" -> Level.INFO.toInt();
                case "debug" -> Level.DEBUG.toInt();
                case "trace" -> Level.TRACE.toInt();
                default ->
                    throw new UsageError("%s must be off, error, warn, info, debug or trace, not '%s'"
                            .formatted(LEVEL_VARIABLE, variable));
            };
        }
    }

    static boolean isDebug() {
        return threshold <= Level.DEBUG.toInt();
    }

    /// Returns whether the named logger writes messages of this level.
    public static boolean isEnabled(Level level, String name) {
        int least = threshold;
        if (name.startsWith("org.apache.hc.") || name.startsWith("software.amazon.")) {
            // These libraries quote request headers and lines of the credentials file.
            least = OFF;
        } else if (name.startsWith(LIBRARY)) {
            boolean all = least == Level.TRACE.toInt();
            least = all ? Level.DEBUG.toInt() : Math.max(least, Level.ERROR.toInt());
        } else if (!explicit && name.startsWith(STATE_CHANGES)) {
            least = Math.min(least, Level.INFO.toInt());
        } else if (!explicit
                && least == Level.WARN.toInt()
                && name.equals(FailureLog.ADMISSION)
                && !CalledAs.PROCESS.logsAdmission()) {
            least = OFF;
        }
        return level.toInt() >= least;
    }

    public static void stackTrace(@Nullable Throwable e) {
        LoggerFactory.getLogger(Log.class).error("unexpected error", e);
    }
}
