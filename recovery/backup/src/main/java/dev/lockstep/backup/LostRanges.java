package dev.lockstep.backup;

import dev.lockstep.backup.Manifest.Range;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.Sizes;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/// What the lost ranges of a backup mean for its readers and for the retention.
public final class LostRanges {
    private static final int NAMED_MAX = 4;

    private LostRanges() {}

    /// Returns, for the lost blocks of a listed disk, the newest earlier backups that have them; newest first.
    static List<Manifest.Backup> fallbacks(Manifest manifest, Manifest.Disk disk, Predicate<Manifest.Disk> usable) {
        List<Manifest.Backup> found = new ArrayList<>();
        List<Range> missing = disk.lost();
        if (missing.isEmpty()) {
            return found;
        }
        for (Manifest.Disk older :
                manifest.allDisks().takeWhile(it -> !it.equals(disk)).toList().reversed()) {
            // A copy of the cluster has other data under the same history.
            boolean related = older.history().equals(disk.history())
                    && (older.cluster() == null || Objects.equals(older.cluster(), disk.cluster()));
            if (related && usable.test(older)) {
                List<Range> absent = new ArrayList<>(older.lost());
                absent.add(new Range(older.sizeBytes(), Long.MAX_VALUE - older.sizeBytes()));
                List<Range> remaining = missing.stream()
                        .flatMap(range -> within(absent, range.offset(), range.end()).stream())
                        .toList();
                if (!remaining.equals(missing)) {
                    found.add(manifest.backupOf(older));
                    missing = remaining;
                }
            }
        }
        return found;
    }

    /// Returns the parts of some ranges that lie between two offsets.
    private static List<Range> within(List<Range> ranges, long start, long end) {
        List<Range> parts = new ArrayList<>();
        for (Range range : ranges) {
            long from = Math.max(start, range.offset());
            long to = Math.min(end, range.end());
            if (from < to) {
                parts.add(new Range(from, to - from));
            }
        }
        return parts;
    }

    static String describe(Manifest manifest, Manifest.Disk disk) {
        String ranges = disk.lost().stream()
                .limit(NAMED_MAX)
                .map(range -> "%s bytes at offset %s".formatted(range.length(), range.offset()))
                .collect(Collectors.joining(", ", "", disk.lost().size() > NAMED_MAX ? ", and more" : ""));
        String older = fallbacks(manifest, disk, _ -> true).stream()
                .map(backup -> "backup " + backup.id())
                .collect(Collectors.joining(" and "));
        return "backup %s lacks %s that %s had lost (%s); %s"
                .formatted(
                        manifest.backupOf(disk).id(),
                        Sizes.human(disk.lostBytes()),
                        disk.name(),
                        ranges,
                        older.isEmpty()
                                ? "no earlier backup has these blocks"
                                : "their earlier contents are in " + older);
    }

    /// Returns a view of a backup's disk in which reads of the lost ranges fail, as they did on the source.
    public static Gate unreadable(Gate contents, Manifest.Disk disk) {
        return disk.lost().isEmpty() ? contents : Gate.readOnly(new FailingView(contents, disk.lost()));
    }

    private static final class FailingView extends FilterDevice {
        private final List<Range> lost;

        FailingView(BlockDevice contents, List<Range> lost) {
            super(contents);
            this.lost = lost;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (!within(lost, offset, offset + target.remaining()).isEmpty()) {
                throw BlockException.at(
                        BlockException.Kind.IO,
                        this,
                        "read",
                        offset,
                        target.remaining(),
                        "a block was lost before the backup was taken");
            }
            super.read(offset, target);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        /// Reports a lost range as data, because a client would not read a hole.
        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            List<Range> parts = within(lost, offset, offset + length);
            long intact = parts.isEmpty() ? length : parts.getFirst().offset() - offset;
            return intact > 0
                    ? super.extents(offset, intact)
                    : List.of(Extent.of(offset, parts.getFirst().length(), Extent.Kind.DATA));
        }
    }
}
