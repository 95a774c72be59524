package dev.lockstep.it.contract;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.it.contract.Cell.Part;
import java.io.Closeable;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;

/// A disk with several copies, as its client and its operator use it. One thread calls the methods.
abstract class Redundancy implements Closeable {
    /// A step of a scenario.
    interface Step {
        void run() throws Exception;
    }

    static final Duration TIMEOUT = Duration.ofSeconds(90);
    static final String IMAGE = "disk.raw";

    /// The scenario, as far as an operator's decisions depend on it.
    interface Judge {
        /// Whether a [Limit] waives a clause for the present cell.
        boolean waives(Clause clause);

        /// Fails the cell unless the clause is waived.
        void breach(Clause clause, String detail);

        /// Ends the faults of the damaged copy's drive.
        void repairDrive();
    }

    /// Any cell of the row.
    final Cell cell;
    final Path directory;
    final Judge judge;

    Redundancy(Cell cell, Path directory, Judge judge) {
        this.cell = cell;
        this.directory = directory;
        this.judge = judge;
    }

    final List<Integer> copies() {
        return IntStream.range(0, cell.kind().copies).boxed().toList();
    }

    /// Returns the directory with all files of a copy.
    final Path host(int copy) {
        return directory.resolve(name(copy));
    }

    static String name(int copy) {
        return String.valueOf((char) ('a' + copy));
    }

    final Path image(int copy) {
        return host(copy).resolve(IMAGE);
    }

    final void createImage(int copy, long bytes) throws IOException {
        Files.createDirectories(host(copy));
        try (RandomAccessFile file = new RandomAccessFile(image(copy).toFile(), "rw")) {
            file.setLength(bytes);
        }
    }

    /// Waits for a condition, with pauses that grow so that a waiting cell costs little.
    static void until(String what, Callable<Boolean> condition) {
        await(what)
                .dontCatchUncaughtExceptions()
                .pollInSameThread()
                .pollDelay(Duration.ZERO)
                .pollInterval((count, _) -> Duration.ofMillis(Math.min(700, 100L * count)))
                .atMost(TIMEOUT)
                .until(condition);
    }

    /// Returns the globs of a part's files, relative to [#host].
    abstract List<String> files(Part part);

    /// Whether damage to a part may hit the page at an offset of its files.
    boolean holds(Part part, long offset) {
        return part != Part.DATA || offset == Scenario.DAMAGED;
    }

    /// Returns the offset of the first block's checksum in the first file of that part.
    abstract int firstChecksum();

    /// Begins to record the checksums that a copy does not sync.
    abstract UnsyncedChecksums watchChecksums(int copy) throws IOException;

    /// Starts on empty images, and returns when all are in sync.
    abstract void create() throws Exception;

    /// Returns the disk of the client, which stays connected until its host stops.
    abstract BlockDevice client() throws Exception;

    /// Makes the next [#client] a new connection, if it is one.
    void disconnect() {}

    /// Stops copies cleanly.
    abstract void stop(List<Integer> copies) throws Exception;

    /// Ends the processes of copies whose drives have lost power.
    abstract void crash(List<Integer> copies) throws Exception;

    /// Starts the stopped copies. The damaged one may refuse.
    abstract void start() throws Exception;

    /// Follows the advice of the errors and of the status, until all copies are reported as in sync.
    abstract void recover() throws Exception;

    abstract void grow(long bytes) throws Exception;

    /// Runs a verification, and returns whether neither it nor the status reports a fault.
    abstract boolean verify() throws Exception;

    /// Runs the repair that a failed verification advises.
    abstract void repair() throws Exception;
}
