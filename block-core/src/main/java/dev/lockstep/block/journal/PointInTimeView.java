package dev.lockstep.block.journal;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/// A read-only view of a volume at a recovery point. Clusters overwritten since then come from the journal, and the
/// others from the image.
///
/// A cluster may be overwritten while it is being read from the image. Its before-image reaches the journal first,
/// so the journal is checked again after every read of the image.
public final class PointInTimeView implements BlockDevice {
    /// A block status reply is cut short after about this many extents.
    private static final int EXTENTS_MAX = 1024;

    /// The journal and the image behind a view.
    public interface Source {
        /// Returns the current segments from the view's recovery point on, oldest first.
        ///
        /// @throws BlockException with `GONE` if the recovery point has been deleted
        List<Segment> segments() throws BlockException;

        /// Reads the image.
        void read(long offset, ByteBuffer target) throws BlockException;

        /// Returns the image's block status.
        List<Extent> extents(long offset, long length) throws BlockException;

        /// Called when the view is closed.
        void release();
    }

    private final String description;
    private final Source source;
    private final int volume;
    private final long size;

    /// @param volume the volume's number in the keys of the segments
    /// @param size in bytes, at most that of the image
    public PointInTimeView(String description, Source source, int volume, long size) {
        this.description = description;
        this.source = source;
        this.volume = volume;
        this.size = size;
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL.asReadOnly();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        Range range = new Range(offset, target);
        retryOnMerge(segments -> {
            MergedSegments.walk(segments, range.from(volume), range.to(volume), (from, to, saved) -> {
                if (saved == null) {
                    readNewest(range, segments.getLast(), from, to);
                } else {
                    range.fill(from, to, saved);
                }
            });
            return this;
        });
        target.position(target.limit());
    }

    private void readNewest(Range range, Segment last, long from, long to) throws IOException {
        source.read(Math.max(range.offset, SavedRun.offset(from)), range.piece(from, to));
        MergedSegments.walk(since(last), from, to, (savedFrom, savedTo, saved) -> {
            if (saved != null) {
                range.fill(savedFrom, savedTo, saved);
            }
        });
    }

    /// Returns the current segments from `last` on. They hold what was overwritten during a request.
    private List<Segment> since(Segment last) throws IOException {
        List<Segment> since = Segment.since(source.segments(), last.span().first());
        if (since.isEmpty()) {
            throw new NoSuchFileException(last.span().fileName());
        }
        return since;
    }

    /// A read request, addressed by cluster keys.
    private record Range(long offset, ByteBuffer target) {
        long from(int volume) {
            return SavedRun.key(volume, offset / SavedRun.CLUSTER_BYTES);
        }

        long to(int volume) {
            long end = offset + target.remaining();
            return SavedRun.key(volume, Math.ceilDiv(end, (long) SavedRun.CLUSTER_BYTES));
        }

        /// Returns the part of the target that belongs to a range of clusters.
        ByteBuffer piece(long from, long to) {
            long start = Math.max(offset, SavedRun.offset(from));
            long end = Math.min(offset + target.remaining(), SavedRun.offset(to));
            return target.slice(target.position() + (int) (start - offset), (int) (end - start));
        }

        void fill(long from, long to, MergedSegments.Saved saved) throws IOException {
            saved.read(from, Math.max(0, offset - SavedRun.offset(from)), piece(from, to));
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        long from = SavedRun.key(volume, offset / SavedRun.CLUSTER_BYTES);
        long to = SavedRun.key(volume, Math.ceilDiv(offset + length, (long) SavedRun.CLUSTER_BYTES));
        return retryOnMerge(segments -> {
            List<Extent> found = new ArrayList<>();
            int max = ExtentLimit.of(EXTENTS_MAX);
            MergedSegments.walk(segments, from, to, max, (start, end, saved) -> {
                long at = Math.max(offset, SavedRun.offset(start));
                long until = Math.min(offset + length, SavedRun.offset(end));
                while (at < until && found.size() < max) {
                    found.addAll(
                            saved == null
                                    ? imageExtents(segments.getLast(), at, until)
                                    : List.of(extent(at, until, saved)));
                    at = found.getLast().end();
                }
            });
            return found;
        });
    }

    private static Extent extent(long offset, long end, MergedSegments.Saved saved) {
        return Extent.of(offset, end - offset, saved.run().isZeroes() ? Extent.Kind.HOLE : Extent.Kind.DATA);
    }

    /// Describes the start of a range that no segment had. If the guest has just discarded part of it, the
    /// image has a hole there although the recovery point has data, so the journal is checked again.
    private List<Extent> imageExtents(Segment last, long offset, long end) throws IOException {
        List<Extent> found = new ArrayList<>();
        for (Extent extent : source.extents(offset, end - offset)) {
            if (extent.kind() == Extent.Kind.DATA) {
                found.add(extent);
                continue;
            }
            long from = SavedRun.key(volume, extent.offset() / SavedRun.CLUSTER_BYTES);
            long to = SavedRun.key(volume, Math.ceilDiv(extent.end(), SavedRun.CLUSTER_BYTES));
            MergedSegments.walk(since(last), from, to, (start, stop, saved) -> {
                long at = Math.max(extent.offset(), SavedRun.offset(start));
                long until = Math.min(extent.end(), SavedRun.offset(stop));
                found.add(saved == null ? Extent.of(at, until - at, extent.kind()) : extent(at, until, saved));
            });
        }
        return found;
    }

    /// Runs a request, and repeats it if a segment was merged meanwhile.
    private <T> T retryOnMerge(Lookup<T> lookup) throws BlockException {
        while (true) {
            List<Segment> segments = source.segments();
            try {
                return lookup.run(segments);
            } catch (NoSuchFileException e) {
                Segment.checkWasRemoved(source.segments(), e);
            } catch (BlockException e) {
                throw e.kind() == BlockException.Kind.CORRUPT
                        ? new BlockException(e.kind(), "cannot read %s: %s".formatted(description, e.getMessage()), e)
                        : e;
            } catch (IOException | UncheckedIOException e) {
                throw new BlockException(
                        BlockException.Kind.IO,
                        "%s: the journal cannot be read: %s".formatted(description, e.getMessage()),
                        e);
            }
        }
    }

    private interface Lookup<T> {
        T run(List<Segment> segments) throws IOException;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
        throw new UnsupportedOperationException();
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) {
        throw new UnsupportedOperationException();
    }

    @Override
    public void discard(long offset, long length) {
        throw new UnsupportedOperationException();
    }

    @Override
    public void close() {
        source.release();
    }
}
