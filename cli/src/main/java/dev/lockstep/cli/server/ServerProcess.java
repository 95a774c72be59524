package dev.lockstep.cli.server;

import dev.lockstep.block.checksum.ImageCheck;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.Log;
import dev.lockstep.nbd.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.function.IntSupplier;
import org.jspecify.annotations.Nullable;

/// The life cycle of a server process. A signal and the server's own end lead to the same shutdown,
/// and the exit status is 0 if the shutdown succeeds. A signal during start-up interrupts the
/// start.
///
/// The process ends with `halt`, because after a signal the JVM would otherwise exit with status
/// 143.
public final class ServerProcess {
    /// Starts the server. If interrupted, it must undo its work and throw.
    @FunctionalInterface
    public interface Starting {
        Server start() throws IOException, InterruptedException;
    }

    /// A running server.
    ///
    /// @param readyUri the text of the `ready:` line; empty to print none
    public record Server(String readyUri, Ending ending, Closing closing) {}

    /// Shuts a server down cleanly.
    @FunctionalInterface
    public interface Closing {
        void close() throws IOException;
    }

    /// Blocks until the server is ready to exit.
    @FunctionalInterface
    public interface Ending {
        void await() throws IOException, InterruptedException;

        /// Returns the exit status to use if the shutdown succeeds.
        default int status() {
            return 0;
        }
    }

    private static final int PR_SET_IO_FLUSHER = 57;

    /// How long an interrupted start may take to undo its work.
    private static final long UNDO_LIMIT_SECONDS = 10;

    /// After this time in shutdown, another signal ends the process immediately.
    private static final Duration SLOW_SHUTDOWN = Duration.ofSeconds(10);

    /// The prefix of the line that reports that a server is ready.
    public static final String READY = "ready: ";

    /// Bound by [#runEmbedded].
    private static final ScopedValue<Consumer<Server>> EMBEDDER = ScopedValue.newInstance();

    private final AtomicInteger status = new AtomicInteger();
    private final Semaphore closing = new Semaphore(1);
    private final CountDownLatch started = new CountDownLatch(1);
    private final Thread starter = Thread.currentThread();
    private final String command;
    private volatile boolean startInterrupted;
    private volatile @Nullable Server server;

    private ServerProcess(String command) {
        this.command = command;
    }

    /// Runs a command and returns its status. If it starts a server, it passes that to `embedder` and returns, so that
    /// the training and tests can run many servers in one JVM.
    public static int runEmbedded(IntSupplier command, Consumer<Server> embedder) {
        return ScopedValue.where(EMBEDDER, embedder).call(command::getAsInt);
    }

    /// Starts a server, prints its `ready:` line and serves until the process ends. Never returns.
    ///
    /// @param command the command name that prefixes error messages
    public static int run(String command, Starting starting) throws IOException, InterruptedException {
        if (EMBEDDER.isBound()) {
            EMBEDDER.get().accept(starting.start());
            return 0;
        }
        // Otherwise a host that mounts this server's export can stall under memory pressure: the server's writes
        // would wait for dirty pages that only it can clean. The threads started from here on inherit the setting.
        // Without CAP_SYS_RESOURCE the call fails and changes nothing.
        int _ = Libc.call("prctl", PR_SET_IO_FLUSHER, 1);
        ServerProcess process = new ServerProcess(command);
        Runtime.getRuntime()
                .addShutdownHook(Thread.ofPlatform().name("shutdown").unstarted(process::end));
        EndSignals.onSignal(process::end);
        EarlyEnd.over();
        ImageCheck.setProgressListener(ServiceManager::extendTimeout);
        try {
            Server server = process.start(starting);
            if (!server.readyUri().isEmpty()) {
                System.out.println(READY + server.readyUri());
                System.out.flush();
            }
            ServiceManager.ready();
            Log.prepareForFailures();
            server.ending().await();
        } catch (IOException e) {
            if (!process.startInterrupted) {
                process.fail(e);
            }
        } catch (InterruptedException e) {
            if (!process.startInterrupted) {
                throw e;
            }
        } catch (RuntimeException | Error e) {
            process.status.set(Failure.EXIT_STATUS);
            throw e;
        }
        // Avoid `exit`: it first searches all jars for a logger, while the disks stay locked.
        process.end();
        throw new InterruptedException("the process ends");
    }

    private Server start(Starting starting) throws IOException, InterruptedException {
        try {
            Server made = starting.start();
            server = made;
            return made;
        } finally {
            started.countDown();
        }
    }

    /// Shuts down and halts. Never returns; a second caller blocks until the process ends.
    private void end() {
        closing.acquireUninterruptibly();
        try {
            interruptStart();
            Server running = server;
            if (running != null) {
                ServiceManager.stopping();
                try (Deadline _ = new Deadline(SLOW_SHUTDOWN, this::allowForcedExit)) {
                    running.closing().close();
                }
                status.compareAndSet(0, running.ending().status());
            }
        } catch (IOException e) {
            fail(e);
        } catch (InterruptedException e) {
            fail(new IOException("interrupted while closing", e));
        } catch (RuntimeException | Error e) {
            Log.stackTrace(e);
            fail(new IOException("closing failed unexpectedly: " + e, e));
        }
        System.err.flush();
        Runtime.getRuntime().halt(status.get());
    }

    /// Allows another signal to end the process, because a disk may never respond.
    private void allowForcedExit() {
        System.err.println(
                command
                        + ": still closing, and waiting for a disk, a peer or a guest; send another signal to exit immediately");
        EndSignals.haltOnNextSignal();
    }

    private void interruptStart() throws InterruptedException {
        if (started.getCount() > 0) {
            startInterrupted = true;
            starter.interrupt();
            boolean _ = started.await(UNDO_LIMIT_SECONDS, TimeUnit.SECONDS);
        }
    }

    private void fail(IOException e) {
        System.err.println(command + ": " + Failure.sentence(e));
        status.set(Failure.EXIT_STATUS);
    }
}
