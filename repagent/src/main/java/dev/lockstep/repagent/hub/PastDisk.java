package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/// A volume as it was at a moment, while its image goes on: what was overwritten since then is read
/// from the journal, the rest from the image.
///
/// A cluster that is read from the image may be overwritten meanwhile. Its old bytes were in the
/// journal before that began, so whoever has read the image looks there once more.
final class PastDisk implements BlockDevice {
    /// After this many extents the answer stops short.
    private static final int EXTENTS_MAX = 1024;

    private final String description;
    private final Journal journal;
    private final int volume;
    private final ReplicaImage image;
    private final long size;

    /// The number of the segment that began at the moment.
    private final long first;

    private final boolean isNeeded;

    /// A view that has to be closed, so that the journal can forget the moment.
    ///
    /// @param isNeeded whether the moment stays even where space is short
    /// @throws BlockException if the moment is gone
    PastDisk(String description, Journal journal, int volume, ReplicaImage image, Segment start, boolean isNeeded)
            throws BlockException {
        this.description = description;
        this.journal = journal;
        this.volume = volume;
        this.image = image;
        this.size = image.size();
        this.first = start.span().first();
        this.isNeeded = isNeeded;
        journal.pin(first, isNeeded);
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
        again(segments -> {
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
        image.read(Math.max(range.offset, SavedRun.offset(from)), range.piece(from, to));
        MergedSegments.walk(since(last), from, to, (savedFrom, savedTo, saved) -> {
            if (saved != null) {
                range.fill(savedFrom, savedTo, saved);
            }
        });
    }

    /// Returns the current segments from `last` on. They hold what was overwritten during a request.
    private List<Segment> since(Segment last) throws NoSuchFileException {
        List<Segment> since = journal.since(last.span().first());
        if (since.isEmpty()) {
            throw new NoSuchFileException(last.span().fileName());
        }
        return since;
    }

    /// Bytes to be read, and the clusters that have them.
    private record Range(long offset, ByteBuffer target) {
        long from(int volume) {
            return SavedRun.key(volume, offset / SavedRun.CLUSTER_BYTES);
        }

        long to(int volume) {
            long end = offset + target.remaining();
            return SavedRun.key(volume, Math.ceilDiv(end, (long) SavedRun.CLUSTER_BYTES));
        }

        /// Where some of the clusters go.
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
        return again(segments -> {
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
        for (Extent extent : image.extents(offset, end - offset)) {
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

    /// Looks again if a segment was merged with others meanwhile.
    private <T> T again(Looking<T> looking) throws BlockException {
        while (true) {
            List<Segment> segments = journal.since(first);
            if (segments.isEmpty()) {
                throw new BlockException(
                        BlockException.Kind.GONE,
                        description + " is no longer kept: the journal's space was needed for newer moments");
            }
            try {
                return looking.look(segments);
            } catch (NoSuchFileException e) {
                journal.checkWasRemoved(e);
            } catch (IllegalStateException _) {
                // The file was unmapped during the request.
                Thread.onSpinWait();
            } catch (BlockException e) {
                throw e.kind() == BlockException.Kind.CORRUPT
                        ? new BlockException(e.kind(), "cannot read %s: %s".formatted(description, e.getMessage()), e)
                        : e;
            } catch (IOException | InternalError e) {
                // The JVM has an InternalError for a mapped file that cannot be read.
                throw new BlockException(
                        BlockException.Kind.IO,
                        "%s: the journal cannot be read: %s".formatted(description, e.getMessage()),
                        e);
            }
        }
    }

    private interface Looking<T> {
        T look(List<Segment> segments) throws IOException;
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
    public void flush() {}

    @Override
    public void close() {
        journal.unpin(first, isNeeded);
    }
}
