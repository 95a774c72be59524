package dev.lockstep.metrics;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumSettings;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.DiskError;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;

/// Checks whether the disks of a server work, for `query-disk-health`. Thread-safe.
///
/// Each check runs on its own virtual thread. A disk has at most one check in flight, so a disk
/// that hangs does not accumulate threads.
@SuppressWarnings("InvalidBlockTag")
public final class DiskHealth {
    /// The monitor command.
    public static final String COMMAND = "query-disk-health";

    private static final Duration TIMEOUT = Duration.ofSeconds(5);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);
    private static final int STEP_BYTES = 256 << 10;

    private final Map<Disk, Check> inFlight = new ConcurrentHashMap<>();

    /// Storage that can be checked. Equal values denote the same storage.
    public interface Disk {
        /// Returns the name under which the result is reported.
        String id();

        /// Returns normally if the storage works. May block indefinitely.
        void check() throws IOException;
    }

    /// An exported disk. It has failed if its first sector or the range of the last failed read
    /// cannot be read, or if the last write or the last flush of its clients failed. The check also
    /// waits until their requests make progress, because a cached read succeeds on a hung disk.
    ///
    /// @param flushTimeout how long a flush may take. It shows no progress until it has written the whole cache
    public record Exported(String id, Gate gate, RequestStatistics statistics, Duration flushTimeout) implements Disk {
        /// Gives a flush the default `io-timeout`.
        public Exported(String id, Gate gate, RequestStatistics statistics) {
            this(id, gate, statistics, QuorumSettings.IO_TIMEOUT_DEFAULT);
        }

        @Override
        public void check() throws IOException {
            read(0, SECTOR_BYTES);
            DiskError failedRead = statistics.diskError(Operation.READ);
            if (failedRead != null) {
                read(failedRead.offset(), failedRead.length());
                statistics.setDiskError(Operation.READ, null);
            }
            for (Operation operation : List.of(Operation.WRITE, Operation.FLUSH)) {
                DiskError error = statistics.diskError(operation);
                if (error != null) {
                    throw new IOException(error.message());
                }
            }
            if (statistics.flushStallNanos() > flushTimeout.toNanos()) {
                throw new IOException(
                        "a flush has not completed within %d seconds".formatted(flushTimeout.toSeconds()));
            }
            for (Operation operation : List.of(Operation.READ, Operation.WRITE, Operation.UNMAP)) {
                awaitProgress(operation);
            }
        }

        private void awaitProgress(Operation operation) {
            long before = completed(operation);
            while (statistics.hasPending(operation) && completed(operation) == before) {
                LockSupport.parkNanos(POLL_INTERVAL.toNanos());
            }
        }

        private long completed(Operation operation) {
            RequestStatistics.Sums sums = statistics.sums(operation);
            return sums.done() + sums.failed();
        }

        private void read(long offset, long length) throws IOException {
            long end = Math.min(offset + length, gate.size());
            for (long at = offset; at < end; at += STEP_BYTES) {
                gate.read(at, ByteBuffer.allocate((int) Math.min(STEP_BYTES, end - at)));
            }
        }
    }

    /// A data directory. It has failed if a temporary file cannot be written and flushed in it.
    public record Directory(Path path) implements Disk {
        @Override
        public String id() {
            return path.toString();
        }

        @Override
        public void check() throws IOException {
            FileCalls.run(() -> {
                try (FileChannel file = FileChannel.open(
                        path.resolve(".health-check"),
                        StandardOpenOption.CREATE,
                        StandardOpenOption.WRITE,
                        StandardOpenOption.DELETE_ON_CLOSE)) {
                    file.write(ByteBuffer.allocate(SECTOR_BYTES));
                    file.force(false);
                } catch (IOException e) {
                    throw new IOException("cannot write to the directory: " + FileErrors.reason(e), e);
                }
            });
        }
    }

    private static final class Check {
        private final long deadlineNanos = System.nanoTime() + TIMEOUT.toNanos();
        private final CountDownLatch done = new CountDownLatch(1);
        private volatile @Nullable String error;

        /// Returns the error, or null if the disk works.
        @Nullable
        String await() throws InterruptedException {
            return done.await(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS)
                    ? error
                    : "no response within %d seconds".formatted(TIMEOUT.toSeconds());
        }
    }

    /// Checks the disks in parallel, for at most five seconds.
    ///
    /// @return for each disk `device`, `healthy` and, if it has failed, `error`
    public ArrayNode check(List<? extends Disk> disks) throws InterruptedException {
        List<Check> checks = disks.stream().map(this::start).toList();
        ArrayNode results = Json.array();
        for (int index = 0; index < disks.size(); index++) {
            String error = checks.get(index).await();
            var result =
                    results.addObject().put("device", disks.get(index).id()).put("healthy", error == null);
            if (error != null) {
                result.put("error", error);
            }
        }
        return results;
    }

    private Check start(Disk disk) {
        Check check = new Check();
        Check earlier = inFlight.putIfAbsent(disk, check);
        if (earlier != null) {
            return earlier;
        }
        Thread.ofVirtual().name("health-check").start(() -> {
            try {
                disk.check();
            } catch (IOException e) {
                check.error = String.valueOf(e.getMessage());
            } catch (RuntimeException e) {
                check.error = e.toString();
            } finally {
                inFlight.remove(disk);
                check.done.countDown();
            }
        });
        return check;
    }
}
