package dev.lockstep.repagent.hub;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.repagent.Protocol.CLUSTER_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.journal.JournalEntry;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.colo.runtime.Time;
import dev.lockstep.qmp.Json;
import dev.lockstep.repagent.ClusterHasher;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Position;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The hub's evidence about a machine's source: the position that the agent has stored for each volume, kept in
/// `source.json`, and samples of the data. One thread at a time changes it.
final class SourceHistory {
    private static final Logger LOG = LoggerFactory.getLogger(SourceHistory.class);
    private static final String FILE = "source.json";
    private static final int SAMPLES = 64;

    /// The entry with the position of the last failback. It is not a valid volume name.
    static final String FAILBACK = "@failback";

    /// Limits the search for samples in an image whose zeroes are not holes.
    private static final int PROBES_MAX = 512;

    private final LocalDirectory directory;
    private final Map<String, Position> positions = new ConcurrentHashMap<>();

    /// Loads the positions. Without them, agents are admitted by their generation and their data.
    SourceHistory(LocalDirectory directory) {
        this.directory = directory;
        try {
            for (var volume :
                    Json.parse(Files.readString(directory.path().resolve(FILE))).properties()) {
                var json = volume.getValue();
                positions.put(
                        volume.getKey(),
                        new Position(
                                json.path("history").asLong(),
                                json.path("token").asLong(),
                                json.path("acknowledged").asLong()));
            }
        } catch (NoSuchFileException _) {
            // The machine is new, or was stored by an earlier release.
        } catch (IOException e) {
            LOG.warn(
                    "cannot read {} in {}: {}. The next connection replaces it",
                    FILE,
                    directory.path(),
                    e.getMessage());
        }
    }

    Position of(String volume) {
        return positions.getOrDefault(volume, Position.NONE);
    }

    /// Whether the last connection lacked a volume.
    boolean wasAbsent(String volume) {
        return of(volume).token() < latest().token();
    }

    /// Returns the latest position of any volume.
    Position latest() {
        return positions.values().stream().reduce(Position.NONE, (one, other) -> one.isBefore(other) ? other : one);
    }

    /// Returns a token above `used` and all stored ones. The time orders it after the tokens that a restored hub has
    /// forgotten.
    long nextToken(long used) {
        return Math.max(Math.max(used, latest().token()) + 1, Time.now().toEpochMilli());
    }

    /// Records a position that the agent has reported during its connection.
    void advance(HistoryRes report) {
        if (report.position().token() != 0
                && of(report.volume()).token() == report.position().token()) {
            store(List.of(report.volume()), report.position());
        }
    }

    /// Records that the agent has stored a position. A full drive does not keep the agent out: the file then has an
    /// earlier position of the same history.
    void store(List<String> volumes, Position position) {
        volumes.forEach(volume -> positions.put(volume, position));
        var json = Json.object();
        positions.forEach((volume, each) -> json.set(volume, Json.of(each)));
        try {
            directory.store(FILE, Json.text(json) + "\n");
        } catch (IOException e) {
            LOG.warn("cannot write {} in {}: {}", FILE, directory.path(), e.getMessage());
        }
    }

    /// Whether most of a volume's data has changed since a recovery point.
    static boolean isReplacedSince(Segment point, MachineDisks disks) {
        for (var volume : disks.points().volumes(point).entrySet()) {
            try (var then = disks.replica()
                    .view(
                            volume.getValue().name(),
                            volume.getKey(),
                            volume.getValue().bytes(),
                            point)) {
                var before = sample(then::read, then::extents, then.size()).entrySet();
                var after = sample(disks.replica().images().get(volume.getKey())::read, then::extents, then.size());
                long changed = before.stream()
                        .filter(each -> !after.entrySet().contains(each))
                        .count();
                if (Admission.isMost(changed, before.size()) || (after.isEmpty() && changed > 0)) {
                    return true;
                }
            } catch (BlockException _) {
                // A damaged point must not stop replication, and missing evidence is not a proof.
                return true;
            }
        }
        return false;
    }

    /// Samples an image. Damaged clusters differ from the true source too, so they are only a last resort.
    static Map<Long, Integer> sample(ReplicaImage image) throws BlockException {
        Map<Long, Integer> intact = sample(image::read, image::extents, image.size());
        return intact.isEmpty() ? sample(image::readToCompare, image::extents, image.size()) : intact;
    }

    /// Returns the checksums of sectors that are not zeroes, by offset. Bisection spreads them over a disk's data.
    private static Map<Long, Integer> sample(ClusterHasher.Source disk, ExtentCursor.Source extents, long size)
            throws BlockException {
        record Span(long start, long end) {}
        Map<Long, Integer> samples = new TreeMap<>();
        Deque<Span> spans = new ArrayDeque<>(List.of(new Span(0, size)));
        ByteBuffer zeroes = ByteBuffer.allocate(CLUSTER_BYTES);
        ByteBuffer data = ByteBuffer.allocate(CLUSTER_BYTES);
        for (int probe = 0; probe < PROBES_MAX && samples.size() < SAMPLES && !spans.isEmpty(); probe++) {
            Span span = spans.remove();
            long hole = new ExtentCursor(extents, span.end()).zeroBytes(span.start());
            if (span.start() + hole >= span.end()) {
                continue;
            }
            long at = span.start() + hole / CLUSTER_BYTES * CLUSTER_BYTES;
            int length = (int) Math.min(CLUSTER_BYTES, span.end() - at);
            try {
                disk.read(at, data.duplicate().limit(length));
                int first = data.slice(0, length).mismatch(zeroes.slice(0, length)) & -SECTOR_BYTES;
                if (first >= 0) {
                    samples.put(at + first, JournalEntry.checksum(data.slice(first, SECTOR_BYTES)));
                }
            } catch (BlockException _) {
                // Other clusters provide the samples.
            }
            long middle = Math.max(at + length, (at + (span.end() - at) / 2) & -CLUSTER_BYTES);
            spans.add(new Span(at + length, middle));
            spans.add(new Span(middle, span.end()));
        }
        return samples;
    }
}
