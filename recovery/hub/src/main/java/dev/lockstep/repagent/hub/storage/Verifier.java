package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.OpenSegment;
import dev.lockstep.block.journal.Segment;
import java.io.IOException;
import java.nio.file.NoSuchFileException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reads a machine's files in the background: to compute missing checksums after the machine is opened,
/// and for `hub verify`. Replication continues meanwhile. Thread-safe.
public final class Verifier {
    private static final Logger LOG = LoggerFactory.getLogger(Verifier.class);

    /// The result of `hub-verify-status` for one machine.
    ///
    /// @param checkedBytes how much of `totalBytes` is done; both include holes
    /// @param error why the last verification could not finish, or null
    /// @param damage all damage known at present, including that found by other reads
    public record Report(
            String name,
            boolean running,
            long checkedBytes,
            long totalBytes,
            @Nullable String error,
            List<Damage> damage) {}

    private final String machine;
    private final MachineDisks disks;
    private final AtomicBoolean running = new AtomicBoolean();
    private final AtomicLong checkedBytes = new AtomicLong();
    private volatile long totalBytes;
    private volatile @Nullable String error;
    private volatile boolean cancelled;

    public Verifier(String machine, MachineDisks disks) {
        this.machine = machine;
        this.disks = disks;
    }

    /// Starts to compute the checksums that the images lack.
    public void computeMissingChecksums() {
        for (ReplicaImage image : disks.replica().images()) {
            if (image.uncheckedBytes() > 0) {
                Thread.ofVirtual().name("checksums " + machine).start(() -> computeChecksums(image));
            }
        }
    }

    private void computeChecksums(ReplicaImage image) {
        try {
            image.computeUnchecked(() -> cancelled);
            if (!cancelled) {
                image.syncChecksums();
            }
        } catch (BlockException e) {
            if (!cancelled) {
                LOG.warn(
                        "{}: cannot compute checksums: {}. Run `lockstep hub verify` to try again",
                        machine,
                        e.getMessage());
            }
        }
    }

    /// Starts a verification unless one is running.
    public void start() {
        if (running.compareAndSet(false, true)) {
            Replica replica = disks.replica();
            error = null;
            checkedBytes.set(0);
            totalBytes = replica.journal().bytes()
                    + replica.images().stream().mapToLong(ReplicaImage::size).sum();
            Thread.ofVirtual().name("verify " + machine).start(() -> verify(replica));
        }
    }

    private void verify(Replica replica) {
        String failure = "the verification ended unexpectedly; see the hub's log";
        try {
            disks.findLostFiles();
            // The images are read with direct I/O, so that a good copy in the page cache stays until the repair.
            disks.directory().names().stream()
                    .filter(name -> !name.endsWith(".raw"))
                    .forEach(disks.directory()::evict);
            verify(replica.journal());
            for (ReplicaImage image : replica.images()) {
                image.verify(checkedBytes::addAndGet, () -> cancelled);
            }
            for (BadBlockFilter disk : disks.recovered().values()) {
                disk.recheck(false);
                disk.scan(() -> cancelled || !disks.recovered().containsValue(disk));
            }
            for (MirroredMap map : disks.maps()) {
                map.verify();
            }
            failure = cancelled ? "the hub is stopping" : disks.repairRecord();
        } catch (IOException e) {
            failure = String.valueOf(e.getMessage());
            if (!cancelled) {
                LOG.warn("{}: verification failed: {}", machine, failure);
            }
        } finally {
            error = failure;
            running.set(false);
        }
    }

    /// Verifies the segments that exist now. One that is merged meanwhile is verified in its new file.
    private void verify(Journal journal) throws IOException {
        for (Segment segment : journal.segments()) {
            if (segment.isDamaged() && segment.start() == null && !(segment instanceof OpenSegment)) {
                journal.reopen(segment);
            }
        }
        Deque<Segment> left = new ArrayDeque<>(journal.segments());
        while (!left.isEmpty() && !cancelled) {
            Segment segment = left.remove();
            try {
                segment.verify();
                checkedBytes.addAndGet(segment.bytes());
            } catch (NoSuchFileException _) {
                Segment current = journal.segments().stream()
                        .filter(each -> each.span().first() <= segment.span().first()
                                && segment.span().last() <= each.span().last())
                        .findFirst()
                        .orElse(null);
                if (current != null && current.span().equals(segment.span())) {
                    BlockException _ = current.markDamaged(Segment.MISSING);
                } else if (current != null) {
                    left.removeIf(each -> each.span().last() <= current.span().last());
                    left.addFirst(current);
                }
            }
        }
    }

    public Report report() {
        boolean isRunning = running.get();
        long total = totalBytes;
        return new Report(machine, isRunning, Math.min(total, checkedBytes.get()), total, error, disks.damage());
    }

    /// Makes the background threads stop soon. Does not wait for them.
    public void cancel() {
        cancelled = true;
    }
}
