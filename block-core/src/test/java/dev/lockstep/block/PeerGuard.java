package dev.lockstep.block;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/// Fails a test that starts a program of `peers.txt` without [NeedsPeers] or [NeedsRoot], even on a
/// machine that has the program. JUnit registers this extension automatically.
///
/// It observes the log of [ProcessBuilder], which is written in the thread that starts the process.
/// Programs started by a shell script are not seen here; `./verify` hides those from the `PATH`.
public final class PeerGuard implements BeforeAllCallback, BeforeEachCallback, AfterEachCallback, AfterAllCallback {
    private static final Set<String> PEERS = readPeers();
    private static final Pattern PROGRAM = Pattern.compile("cmd: \"(?:(?:/usr)?/s?bin/)?([^\"]+)\"");
    private static final InheritableThreadLocal<@Nullable Scope> SCOPE = new InheritableThreadLocal<>();

    /// Held strongly, because a logger that is collected loses its handler.
    private static final Logger PROCESSES = Logger.getLogger(ProcessBuilder.class.getName());

    /// The peers started by one test or one class, and by the threads that it created.
    private record Scope(@Nullable Scope parent, Set<String> started) {}

    static {
        PROCESSES.setLevel(Level.FINE);
        PROCESSES.setUseParentHandlers(false);
        PROCESSES.addHandler(new Handler() {
            @Override
            public void publish(LogRecord entry) {
                Scope scope = SCOPE.get();
                Matcher program = PROGRAM.matcher(entry.getMessage());
                if (scope != null && program.find() && PEERS.contains(program.group(1))) {
                    scope.started.add(program.group(1));
                }
            }

            @Override
            public void flush() {}

            @Override
            public void close() {}
        });
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        enter();
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        enter();
    }

    @Override
    public void afterEach(ExtensionContext context) {
        leave(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        leave(context);
    }

    private static void enter() {
        SCOPE.set(new Scope(SCOPE.get(), new ConcurrentSkipListSet<>()));
    }

    private static void leave(ExtensionContext context) {
        Scope scope = SCOPE.get();
        if (scope == null) {
            return;
        }
        SCOPE.set(scope.parent);
        Set<String> tags = context.getTags();
        if (!scope.started.isEmpty() && !tags.contains("peers") && !tags.contains("root")) {
            throw new AssertionError(
                    "this test started %s, which the default tier does not have: annotate it with @NeedsPeers or @NeedsRoot (see CONTRIBUTING.md)"
                            .formatted(scope.started));
        }
    }

    private static Set<String> readPeers() {
        try (InputStream list = Objects.requireNonNull(PeerGuard.class.getResourceAsStream("peers.txt"))) {
            return new String(list.readAllBytes(), StandardCharsets.UTF_8)
                    .lines()
                    .filter(line -> !line.startsWith("#"))
                    .map(line -> line.substring(0, line.indexOf(' ')))
                    .collect(Collectors.toUnmodifiableSet());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
