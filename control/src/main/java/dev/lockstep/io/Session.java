package dev.lockstep.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs qemu-io command lines in order. Used by one thread; the asynchronous requests that it
/// starts only print.
public final class Session implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(Session.class);

    private static final Set<String> WRITING = Set.of("aio_write", "discard", "truncate", "write", "writev");

    private final Map<String, Verb> verbs = new TreeMap<>();
    private final Map<String, Verb> byAnyName = new LinkedHashMap<>();
    private final PrintStream output;
    private final PrintStream errors;
    private final List<Thread> asynchronously = new ArrayList<>();
    private @Nullable Disk disk;
    private boolean over;
    private boolean failed;

    /// Creates a session without a disk.
    ///
    /// @param errors receives the session's error messages
    /// @param more commands in addition to the standard ones
    public Session(PrintStream output, PrintStream errors, List<Verb> more) {
        this.output = output;
        this.errors = errors;
        Stream.of(ReadVerbs.ALL, WriteVerbs.ALL, SpaceVerbs.ALL, CommonVerbs.ALL, BreakVerbs.ALL, more)
                .flatMap(List::stream)
                .forEach(verb -> {
                    verbs.put(verb.fullName(), verb);
                    verb.names().forEach(name -> byAnyName.put(name, verb));
                });
    }

    List<Verb> verbs() {
        return List.copyOf(verbs.values());
    }

    @Nullable
    Verb verb(String name) {
        return byAnyName.get(name);
    }

    /// Whether a line may write to the disk.
    public boolean writes(String line) {
        Verb verb = verb(line.strip().split(" ", 2)[0]);
        return verb != null && WRITING.contains(verb.fullName());
    }

    /// Returns whether `quit` has run.
    public boolean isOver() {
        return over;
    }

    /// Stops the session from running further lines.
    public void end() {
        over = true;
    }

    /// Whether any command has failed.
    public boolean hasFailed() {
        return failed;
    }

    /// Runs a command line. An empty line is ignored.
    public void run(String line) throws InterruptedException {
        List<String> words =
                Arrays.stream(line.split(" ")).filter(w -> !w.isEmpty()).toList();
        if (words.isEmpty()) {
            return;
        }
        try {
            run(words.getFirst(), words.subList(1, words.size()));
        } catch (CommandFailure e) {
            failed = true;
            switch (e.to()) {
                case OUTPUT -> print(e.getMessage() + System.lineSeparator());
                case ERRORS -> errors.println(e.getMessage());
                case NOWHERE -> {}
            }
        } catch (OutOfMemoryError _) {
            failed = true;
            print(words.getFirst() + " failed: Cannot allocate memory" + System.lineSeparator());
        }
    }

    private void run(String name, List<String> words) throws CommandFailure, InterruptedException {
        Verb verb = verb(name);
        if (verb == null) {
            throw CommandFailure.error("command \"%s\" not found".formatted(name));
        }
        if (!verb.arguments().contains(words.size())) {
            throw CommandFailure.error(
                    "bad argument count %d to %s, expected %s".formatted(words.size(), name, verb.arguments()));
        }
        if (verb.needsDisk() && disk == null) {
            throw CommandFailure.error("no file open, try 'help open'");
        }
        verb.action().run(this, verb, Words.parse(verb, words, verb.known()));
    }

    /// Prints with one call, so that concurrent requests do not interleave their lines.
    public void print(String text) {
        output.print(text);
        output.flush();
    }

    /// The open disk, or null.
    public @Nullable Disk diskOrNull() {
        return disk;
    }

    /// Sets the disk for the following commands.
    public void use(@Nullable Disk opened) {
        disk = opened;
    }

    /// Returns the open disk. Only for commands that declare `needsDisk`.
    public Disk disk() {
        Disk open = disk;
        if (open == null) {
            throw new IllegalStateException("no disk is open");
        }
        return open;
    }

    Gate gate() {
        return disk().gate();
    }

    /// Fails if the disk was opened read-only.
    void checkWritable() throws CommandFailure {
        if (gate().capabilities().readOnly()) {
            throw CommandFailure.error("lockstep io: Block node is read-only");
        }
    }

    /// Runs a request and returns its duration.
    ///
    /// @param label names the operation in the error message
    long timed(String label, IoAction<BlockException> request) throws CommandFailure {
        long begin = System.nanoTime();
        try {
            request.run();
        } catch (BlockException e) {
            throw failed(label, e);
        }
        return System.nanoTime() - begin;
    }

    /// Returns the short message for a failed request, and logs the full cause.
    static CommandFailure failed(String label, BlockException e) {
        LOG.info("{}", e.getMessage());
        return CommandFailure.said("%s failed: %s".formatted(label, Figures.reason(e)));
    }

    /// Starts an asynchronous request. Its failure is printed but does not fail the command.
    void asynchronously(String label, IoAction<BlockException> request) {
        asynchronously.removeIf(thread -> !thread.isAlive());
        asynchronously.add(Thread.ofVirtual().start(() -> {
            try {
                request.run();
            } catch (BlockException e) {
                print(failed(label, e).getMessage() + "\n");
            } catch (OutOfMemoryError e) {
                BlockException alreadyPrinted = new BlockException(Kind.NO_MEMORY, "no memory is left", e);
                print(failed(label, alreadyPrinted).getMessage() + "\n");
            }
        }));
    }

    /// Returns whether asynchronous requests are in flight.
    public boolean isBusy() {
        return asynchronously.stream().anyMatch(Thread::isAlive);
    }

    /// Waits for all asynchronous requests.
    public void awaitBeside() throws InterruptedException {
        for (Thread thread : asynchronously) {
            thread.join();
        }
        asynchronously.clear();
    }

    /// Closes the disk, if one is open.
    public void closeDisk() throws CommandFailure, InterruptedException {
        awaitBeside();
        Disk open = disk;
        disk = null;
        if (open != null) {
            try {
                open.close();
            } catch (IOException e) {
                throw CommandFailure.error("lockstep io: " + e.getMessage());
            }
        }
    }

    /// Closes the disk. No request is in flight.
    @Override
    public void close() throws IOException {
        if (disk != null) {
            disk.close();
        }
    }
}
