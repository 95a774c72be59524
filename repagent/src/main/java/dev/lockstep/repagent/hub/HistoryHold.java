package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Protects a machine's recovery points from disks that were admitted without proof. The last point before such an
/// admission is held. Until it expires or the operator consents, no point is deleted for space. Thread-safe.
final class HistoryHold {
    private static final Logger LOG = LoggerFactory.getLogger(HistoryHold.class);
    private static final String FILE = "hold.json";

    private final String name;
    private final MachineDisks disks;
    private final Semaphore storing = new Semaphore(1);

    /// The first numbers of the held points' segments. The set is replaced, never modified.
    private volatile Set<Long> held;

    HistoryHold(String name, MachineDisks disks) {
        this.name = name;
        this.disks = disks;
        Set<Long> stored = new TreeSet<>();
        try {
            Json.parse(Files.readString(disks.directory().path().resolve(FILE)))
                    .forEach(number -> stored.add(number.asLong()));
        } catch (NoSuchFileException _) {
            // No point is held.
        } catch (IOException e) {
            LOG.warn("{}: cannot read {}, so the newest recovery point is held: {}", name, FILE, e.getMessage());
            stored.add(newest());
        }
        held = stored;
    }

    boolean isHeld(Segment segment) {
        return held.contains(segment.span().first());
    }

    /// Whether disks without proof were admitted after the point of a segment.
    boolean hasBegunSince(long segment) {
        return held.stream().anyMatch(number -> number >= segment);
    }

    private long newest() {
        return disks.replica().journal().segments().stream()
                .filter(segment -> segment.start() != null)
                .mapToLong(segment -> segment.span().first())
                .max()
                .orElse(0);
    }

    /// Durably holds the newest point, if there is one.
    void begin() throws IOException {
        if (newest() != 0) {
            update(numbers -> numbers.add(newest()));
            LOG.warn("{}: {}", name, advice());
        }
    }

    /// Evaluates a completed resync, before its point is added. Disks that equal the held point need no other proof.
    ///
    /// @param wasSampled whether the agent has compared samples before its admission, which older releases cannot
    void reviewResync(boolean wasSampled) throws IOException {
        List<Segment> since = disks.replica().journal().since(newest());
        if (since.stream().allMatch(segment -> segment.runs() == 0 && !segment.isDamaged())) {
            update(numbers -> numbers.remove(newest()));
        } else if (!wasSampled && SourceHistory.isReplacedSince(since.getFirst(), disks)) {
            begin();
        }
    }

    /// Releases the points from a segment on.
    void releaseFrom(long segment) throws IOException {
        update(numbers -> numbers.removeIf(number -> number >= segment));
    }

    private void update(Consumer<Set<Long>> change) throws IOException {
        storing.acquireUninterruptibly();
        try {
            Set<Long> next = new TreeSet<>(held);
            change.accept(next);
            if (!next.equals(held)) {
                if (next.isEmpty()) {
                    // A deletion also succeeds on a full drive.
                    disks.directory().delete(FILE);
                } else {
                    disks.directory().store(FILE, next + "\n");
                }
                held = next;
            }
        } catch (IOException e) {
            throw disks.writeError(FILE, e);
        } finally {
            storing.release();
        }
    }

    /// Returns the ID by which the operator consents.
    String id() {
        return "%08x".formatted(Objects.hash(name, held));
    }

    /// Returns the operator's choices, or an empty string if no point is held.
    String advice() {
        return disks.replica().journal().segments().stream()
                .filter(this::isHeld)
                .map(Segment::start)
                .filter(Objects::nonNull)
                .findFirst()
                .map(point ->
                        ("check the source's disks, which may have been replaced or restored. Until then, a lack of "
                                        + "space pauses replication. If they are right, run: lockstep hub accept %s %s. Otherwise "
                                        + "fail over with --at %s")
                                .formatted(name, id(), MachineStatus.exactTime(point.time())))
                .orElse("");
    }
}
