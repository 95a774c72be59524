package dev.lockstep.nbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NegativeAnswer;
import dev.lockstep.block.QuotaExceeded;
import dev.lockstep.block.text.ControlCharacters;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// Logs why a server has failed or rejected a client, once for each kind of failure.
///
/// A kind that persists is logged again after [#INTERVAL], with the number of its repetitions. The number of
/// kinds and the length of a line are bounded, so that a client can neither flood the log nor make it use memory.
/// A kind is any value with `equals`; it should hold nothing that a client can choose. Thread-safe.
public final class FailureLog {
    /// The name of the logger for clients that a server does not admit, or may admit by mistake.
    public static final String ADMISSION = "dev.lockstep.Admission";

    static final Duration INTERVAL = Duration.ofMinutes(10);
    static final int KINDS_MAX = 256;

    private static final int LINE_CHARACTERS_MAX = 1000;

    private final Logger log;
    private final Level repeatLevel;
    private final LongSupplier nanos;

    /// Guarded by itself.
    private final Map<Object, Occurrence> kinds = new HashMap<>();

    private static final class Occurrence {
        long loggedNanos;
        long repeats;
    }

    /// Creates a log that writes repetitions at the debug level.
    public FailureLog(Logger log) {
        this(log, Level.DEBUG, System::nanoTime);
    }

    FailureLog(Logger log, Level repeatLevel, LongSupplier nanos) {
        this.log = log;
        this.repeatLevel = repeatLevel;
        this.nanos = nanos;
    }

    /// Creates a log for rejected clients, which writes repetitions at the info level.
    public static FailureLog ofAdmission() {
        return new FailureLog(LoggerFactory.getLogger(ADMISSION), Level.INFO, System::nanoTime);
    }

    /// Returns a kind that is equal for errors with the same types and stack traces, whatever their messages quote.
    public static Object kindOf(Throwable error) {
        Throwable cause = error.getCause();
        return List.of(
                error instanceof BlockException it ? it.kind() : error.getClass(),
                List.of(error.getStackTrace()),
                cause == null ? List.of() : kindOf(cause));
    }

    /// Logs a warning, unless its kind has been logged recently.
    public void warn(Object kind, String message) {
        write(Level.WARN, kind, () -> message, null);
    }

    /// Logs an error, unless its kind has been logged recently.
    public void error(Object kind, String message) {
        write(Level.ERROR, kind, () -> message, null);
    }

    /// Logs a request that has failed on the server's side, as [#failed] does.
    ///
    /// @param command a constant whose name is that of the request
    public void requestFailed(Enum<?> command, String export, Throwable cause) {
        if (cause.getCause() instanceof NegativeAnswer) {
            return;
        }
        failed(
                "export '" + export + "': a "
                        + command.name().toLowerCase(Locale.ROOT).replace('_', '-') + " request failed",
                cause);
    }

    /// Logs the failure of a disk, a lack of memory or an internal error, with the remedy.
    ///
    /// @param operation what has failed, as in `cannot resize a.raw`; it is a part of the kind
    public void failed(String operation, Throwable cause) {
        if (cause instanceof BlockException e) {
            String remedy =
                    QuotaExceeded.isCauseOf(e) ? "raise --overlay-limit, or reset that overlay" : remedy(e.kind());
            write(
                    Level.WARN,
                    List.of(operation, e.kind(), remedy),
                    () -> "%s: %s; %s".formatted(operation, e.getMessage(), remedy),
                    null);
        } else if (cause instanceof OutOfMemoryError) {
            write(
                    Level.ERROR,
                    List.of(operation, BlockException.Kind.NO_MEMORY),
                    () -> "%s: %s; %s".formatted(operation, cause, remedy(BlockException.Kind.NO_MEMORY)),
                    null);
        } else {
            write(
                    Level.ERROR,
                    List.of(operation, cause.getClass()),
                    () -> operation + ": internal error; report it with this stack trace",
                    cause);
        }
    }

    /// Logs that a listening socket cannot accept a client.
    public void acceptFailed(Object listener, String reason) {
        warn(
                List.of("accept", listener),
                ("cannot accept a client on %s: %s; if the process has too many open files, raise its limit"
                                + " (ulimit -n, or LimitNOFILE of its service)")
                        .formatted(listener, reason));
    }

    private static String remedy(BlockException.Kind kind) {
        return switch (kind) {
            case NO_SPACE -> "free space, or raise the quota or the file size limit";
            case IO -> "check the status of the disk, its drive and the kernel's log (dmesg)";
            case READ_ONLY -> "check the status of the disk, and whether its image or file system is read-only (dmesg)";
            case DENIED -> "check the image's permissions, and which other programs use it";
            case CORRUPT -> "repair the disk (lockstep img check, or a scrub of its replicas) or restore it";
            case TIMEOUT -> "check the status of the disk, and the drive or the server that holds its image";
            case GONE -> "check the status of the disk; the client must reconnect when it is available";
            case OUT_OF_RANGE -> "the disk has shrunk, so the client must reconnect";
            case NO_MEMORY -> "raise the server's limits of memory and threads, or serve fewer clients";
            case INVALID, UNSUPPORTED -> "check the image's format and options";
        };
    }

    private void write(Level level, Object kind, Supplier<String> message, @Nullable Throwable trace) {
        try {
            long repeats = count(kind);
            if (repeats >= 0) {
                String more = repeats == 0 ? "" : " (%d more since this was last logged)".formatted(repeats);
                log.atLevel(level).setCause(trace).log("{}{}", printable(message.get()), more);
            } else if (log.isEnabledForLevel(repeatLevel)) {
                log.atLevel(repeatLevel).log("{}", printable(message.get()));
            }
        } catch (RuntimeException | Error _) {
            // Logging needs memory, which may be what is lacking. The caller must still handle the failure.
        }
    }

    /// Returns the number of repetitions since the kind was last logged, or -1 if it is not to be logged now.
    private long count(Object kind) {
        long now = nanos.getAsLong();
        synchronized (kinds) {
            Occurrence known = kinds.get(kind);
            if (known == null) {
                if (kinds.size() >= KINDS_MAX && !kinds.values().removeIf(each -> isDue(each, now))) {
                    return -1;
                }
                known = new Occurrence();
                kinds.put(kind, known);
            } else if (!isDue(known, now)) {
                known.repeats++;
                return -1;
            }
            long repeats = known.repeats;
            known.repeats = 0;
            known.loggedNanos = now;
            return repeats;
        }
    }

    private static boolean isDue(Occurrence occurrence, long now) {
        return now - occurrence.loggedNanos >= INTERVAL.toNanos();
    }

    /// A message may quote a client, which must not be able to forge a line.
    private static String printable(String text) {
        String line = text.length() > LINE_CHARACTERS_MAX ? text.substring(0, LINE_CHARACTERS_MAX) + "..." : text;
        return ControlCharacters.escape(line);
    }
}
