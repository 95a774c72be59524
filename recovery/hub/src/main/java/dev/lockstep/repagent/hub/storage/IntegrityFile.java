package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Digests;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.SegmentDirectory;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/// Keeps the known damage of a machine across restarts, and the end of its journal, which reveals the loss of the
/// newest files. It also keeps the count of early deletions. The caller serialises the calls.
///
/// The file is overwritten in place, so that it needs no free space, and is ignored if it is invalid. It holds a
/// CRC-32C of the rest, the [JournalFiles.End], the number of rows, the rows, and zeroes. Numbers are big-endian.
public final class IntegrityFile {
    private static final String FILE = "integrity";
    private static final int BYTES = 16 << 10;
    private static final int ROWS_MAX = 800;

    /// The `file` of a row that is the span of a segment.
    private static final int JOURNAL = -1;

    /// The `file` of a recovered disk is this minus its volume's number.
    static final int RECOVERED = -2;

    /// The `file` of the row that holds the [Deletions].
    private static final int DELETIONS = Integer.MIN_VALUE;

    /// The number of recovery points deleted early, and whether the status still warns of them.
    public record Deletions(long points, boolean isRecent) {}

    /// A range of damaged clusters.
    ///
    /// @param file the volume's number for an image; see [#JOURNAL] and [#RECOVERED] for other files
    private record Row(int file, long first, long end) {}

    private final SegmentDirectory directory;
    private JournalFiles.End end = new JournalFiles.End(0, 0);
    private List<Row> rows = new ArrayList<>();
    private Row deletions = new Row(DELETIONS, 0, 0);
    private boolean exists;

    IntegrityFile(SegmentDirectory directory) {
        this.directory = directory;
        try (FileContents file = directory.contents(FILE)) {
            ByteBuffer bytes = file.read(0, BYTES);
            exists = bytes.getInt() == Digests.crc32c(bytes.duplicate());
            if (exists) {
                end = new JournalFiles.End(bytes.getLong(), bytes.getLong());
                for (int count = bytes.getInt(); count > 0; count--) {
                    rows.add(new Row(bytes.getInt(), bytes.getLong(), bytes.getLong()));
                    deletions = rows.getLast().file == DELETIONS ? rows.getLast() : deletions;
                }
            }
        } catch (IOException | UncheckedIOException _) {
            // Reads find the damage again.
        }
    }

    JournalFiles.End end() {
        return end;
    }

    public Deletions deletions() {
        return new Deletions(deletions.first, deletions.end != 0);
    }

    public void setDeletions(Deletions now) {
        deletions = new Row(DELETIONS, now.points, now.isRecent ? 1 : 0);
    }

    /// Marks the stored damage in a replica that has just been opened. A segment may have been restored meanwhile.
    void applyTo(Replica replica) throws IOException {
        for (Row row : rows) {
            if (row.file == JOURNAL) {
                List<Segment> since = replica.journal().since(row.first);
                if (!since.isEmpty()) {
                    since.getFirst().verify();
                }
            } else if (row.file >= 0 && row.file < replica.images().size()) {
                replica.images().get(row.file).markDamaged(row.first, row.end);
            }
        }
    }

    /// Marks the stored damage of one file.
    void applyTo(int file, ClusterBitmap bad) {
        rows.stream()
                .filter(row -> row.file == file && row.end <= bad.size())
                .forEach(row -> bad.set(row.first, row.end));
    }

    private static void add(List<Row> found, int file, ClusterBitmap bad) {
        for (long at = bad.nextSet(0);
                at < bad.size() && found.size() < ROWS_MAX;
                at = bad.nextSet(found.getLast().end)) {
            found.add(new Row(file, at, bad.nextClear(at)));
        }
    }

    /// Stores the present state if it has changed. Only a change of the rows is synced.
    void store(Replica replica, Map<Integer, BadBlockFilter> recovered) {
        List<Row> found = new ArrayList<>(deletions.first > 0 ? List.of(deletions) : List.of());
        JournalFiles.End now = end;
        for (Segment segment : replica.journal().segments()) {
            long last = segment.span().last();
            now = new JournalFiles.End(
                    last, Math.max(now.sealed(), segment instanceof SealedSegment ? last : last - 1));
            if (segment.damage() != null && found.size() < ROWS_MAX / 2) {
                found.add(new Row(JOURNAL, segment.span().first(), last));
            }
        }
        for (int volume = 0; volume < replica.images().size(); volume++) {
            add(found, volume, replica.images().get(volume).damaged());
        }
        recovered.forEach((volume, disk) -> add(found, RECOVERED - volume, disk.bad()));
        if (now.equals(end) && found.equals(rows)) {
            return;
        }
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).putInt(0);
        bytes.putLong(now.created()).putLong(now.sealed()).putInt(found.size());
        found.forEach(row -> bytes.putInt(row.file).putLong(row.first).putLong(row.end));
        bytes.putInt(0, Digests.crc32c(bytes.position(Integer.BYTES)));
        try (BlockDevice device = exists ? directory.open(FILE) : directory.create(FILE)) {
            HostFile.ofData(new Gate(device)).write(0, bytes.clear());
            if (!found.equals(rows)) {
                device.flush();
            }
            exists = true;
            end = now;
            rows = found;
        } catch (IOException _) {
            // The next call creates a new file.
            exists = false;
        }
    }
}
