package dev.lockstep.cli.server;

import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.Log;
import dev.lockstep.nbd.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The life of a server: starting, ready, serving, asked to end, closed. Signals and the server's
/// own end all lead through the same closing, and the process exits 0 if closing worked. A
/// signal that comes while the server starts breaks the start off.
///
/// That ends in `halt`, because a JVM that a signal stops would otherwise exit 143 however well
/// it closed.
public final class ServerProcess {
    /// Makes the server. Interrupted, it undoes what it began and throws.
    @FunctionalInterface
    public interface Starting {
        Server start() throws IOException, InterruptedException;
    }

    /// A server that runs.
    ///
    /// @param readyUri what its ready line says; if it is empty there is none
    public record Server(String readyUri, Ending ending, Closing closing) {}

    /// Something that closes cleanly.
    @FunctionalInterface
    public interface Closing {
        void close() throws IOException;
    }

    /// Waits until the server has nothing more to do.
    @FunctionalInterface
    public interface Ending {
        void await() throws IOException, InterruptedException;

        /// What the process exits with then, if it closes well.
        default int status() {
            return 0;
        }
    }

    /// How long a start that a signal broke off may take to undo what it began: what a script waits
    /// for before it kills.
    private static final long UNDO_LIMIT_SECONDS = 10;

    /// How long closing takes where everybody answers.
    private static final Duration CLOSING_PATIENCE = Duration.ofSeconds(10);

    /// How the line begins that says that a server is ready.
    public static final String READY = "ready: ";

    private final AtomicInteger status = new AtomicInteger();
    private final Semaphore closing = new Semaphore(1);
    private final CountDownLatch started = new CountDownLatch(1);
    private final Thread starter = Thread.currentThread();
    private final String command;
    private volatile boolean endsEarly;
    private volatile @Nullable Server server;

    private ServerProcess(String command) {
        this.command = command;
    }

    /// Starts a server, prints its ready line and serves until the end of the process. It does not
    /// return.
    ///
    /// @param command who speaks, where starting or closing fails
    public static int run(String command, Starting starting) throws IOException, InterruptedException {
        ServerProcess process = new ServerProcess(command);
        Runtime.getRuntime()
                .addShutdownHook(Thread.ofPlatform().name("shutdown").unstarted(process::end));
        EarlyEnd.over();
        try {
            Server server = process.start(starting);
            if (!server.readyUri().isEmpty()) {
                System.out.println(READY + server.readyUri());
                System.out.flush();
            }
            server.ending().await();
            process.status.set(server.ending().status());
        } catch (IOException e) {
            if (!process.endsEarly) {
                process.fail(e);
            }
        } catch (InterruptedException e) {
            if (!process.endsEarly) {
                throw e;
            }
        } catch (RuntimeException e) {
            process.status.set(Failure.EXIT_STATUS);
            throw e;
        }
        // Not by `exit`, which looks through all jars for a logger first, while the disks stay locked.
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

    /// Does not return. Who comes second waits for the end of the process.
    private void end() {
        closing.acquireUninterruptibly();
        try {
            breakOffStart();
            Server running = server;
            if (running != null) {
                try (Deadline _ = new Deadline(CLOSING_PATIENCE, this::heedAnotherSignal)) {
                    running.closing().close();
                }
            }
        } catch (IOException e) {
            fail(e);
        } catch (InterruptedException e) {
            fail(new IOException("interrupted while closing", e));
        } catch (RuntimeException e) {
            Log.stackTrace(e);
            fail(new IOException("closing failed unexpectedly: " + e, e));
        }
        System.err.flush();
        Runtime.getRuntime().halt(status.get());
    }

    /// Lets whoever asks once more end the process as it is: its disk may never answer.
    private void heedAnotherSignal() {
        System.err.println(command
                + ": still closing, since a disk or a peer does not answer; another signal ends it without them");
        EndSignals.endAtOnce();
    }

    private void breakOffStart() throws InterruptedException {
        if (started.getCount() > 0) {
            endsEarly = true;
            starter.interrupt();
            boolean _ = started.await(UNDO_LIMIT_SECONDS, TimeUnit.SECONDS);
        }
    }

    private void fail(IOException e) {
        System.err.println(command + ": " + Failure.sentence(e));
        status.set(Failure.EXIT_STATUS);
    }
}
