package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.OpenSegment;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.block.journal.UnreadableSegment;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The images of a machine's disks together with their journal. One thread changes it.
///
/// **Write ordering.** Before-images are durable in the journal before the image is overwritten, and the new data
/// is durable before its sequence number is confirmed. A crash therefore leaves every recovery point intact, and
/// resending the unconfirmed writes restores the newest state.
public final class Replica {
    private final Journal journal;
    private final List<ReplicaImage> images;
    private final SpaceHandler spaceHandler;

    /// Creates a replica.
    ///
    /// @param images by volume number
    public Replica(Journal journal, List<ReplicaImage> images, SpaceHandler spaceHandler) {
        this.journal = journal;
        this.images = images;
        this.spaceHandler = spaceHandler;
    }

    /// Handles a full file system.
    @FunctionalInterface
    public interface SpaceHandler {
        /// Waits before the next attempt, when no recovery point can be deleted.
        ///
        /// @throws IOException to give up
        void await(BlockException noSpace) throws IOException;

        /// Waits until the agent's next changes may be stored.
        default void admit(long bytes) throws IOException {}

        /// Returns whether a write may be stored now.
        ///
        /// @param isOwn whether only this machine's recovery points may be deleted for it
        default boolean tryAdmit(long bytes, boolean isOwn) {
            return true;
        }

        /// Deletes recovery points for a write that has failed, and returns whether it has.
        default boolean free(long bytes) {
            return false;
        }
    }

    /// Applies changes in order, and makes them and their sequence number durable. It waits for free space.
    ///
    /// @param sequence the sequence number of the last change
    public void apply(List<VolumeChange> changes, long sequence) throws IOException {
        // Zeroes need space too, for one buffer of before-images at a time.
        long length = changes.stream().mapToLong(VolumeChange::length).sum();
        long bytes = Math.max(VolumeChange.spaceBytes(changes), Math.min(length, 2L * OpenSegment.SAVED_BYTES_MAX));
        retryWhenFull(bytes, () -> save(changes));
        retryWhenFull(bytes, () -> write(changes));
        // A retry must not repeat the writes: it would briefly restore the older of two changes to a sector, while
        // the number of both may already be durable.
        retryWhenFull(() -> journal.confirm(sequence));
    }

    /// Adds a recovery point for the current state.
    void reach(StartPoint point) throws IOException {
        retryWhenFull(journal::complete);
        for (ReplicaImage image : images) {
            retryWhenFull(() -> image.syncChecksums(journal.nextNumber() - 1));
        }
        retryWhenFull(() -> journal.reach(point));
    }

    void syncChecksums() throws IOException {
        for (ReplicaImage image : images) {
            retryWhenFull(image::syncChecksums);
        }
    }

    /// Marks the clusters as unchecked whose checksums a crash may have lost: those written since the
    /// newest recovery point, or all if there is none. Called once, after opening.
    void markRecentWritesUnchecked() throws IOException {
        try {
            if (journal.hasPoints()) {
                markSavedRunsUnchecked();
                return;
            }
        } catch (BlockException _) {
            // The segment has recorded its damage.
        }
        images.forEach(image -> image.markUnchecked(0, image.size()));
    }

    private void markSavedRunsUnchecked() throws IOException {
        for (Segment segment : journal.segments().reversed()) {
            for (SavedRun run = segment.next(0); run != null; run = segment.next(run.end())) {
                ReplicaImage image = images.get(SavedRun.volume(run.key()));
                long offset = SavedRun.offset(run.key());
                image.markUnchecked(offset, (long) run.count() * SavedRun.CLUSTER_BYTES);
                if (run.position() == SavedRun.LOST) {
                    image.markDamaged(offset / SavedRun.CLUSTER_BYTES, offset / SavedRun.CLUSTER_BYTES + run.count());
                }
            }
            if (segment instanceof SealedSegment sealed) {
                sealed.closeFile();
            }
            if (segment.start() != null) {
                return;
            }
        }
    }

    /// Returns the damage found so far in the journal and the images.
    List<Damage> damage() {
        return Stream.concat(
                        journal.segments().stream().map(Replica::damageOf),
                        images.stream().map(ReplicaImage::damage))
                .filter(Objects::nonNull)
                .toList();
    }

    /// Describes the damage of a segment, with the recovery points that depend on it.
    private static @Nullable Damage damageOf(Segment segment) {
        if (Journal.isMismatch(segment)) {
            return new Damage(
                    "the directory",
                    "its files were copied at different times, so their recovery points are unavailable. Restore all of it from a snapshot, or from a copy of the stopped hub");
        }
        Damage found = segment.damage();
        StartPoint point = segment.start();
        String affected = point == null
                ? "Older recovery points"
                : "Recovery points up to " + RecoveryPointSelector.time(point.time());
        String effect = segment instanceof UnreadableSegment
                ? "are unavailable until you restore the file and verify the machine"
                : "may have unreadable blocks";
        return found == null
                ? null
                : new Damage(found.file(), "%s. %s %s".formatted(found.problem(), affected, effect));
    }

    void retryWhenFull(IoAction<IOException> action) throws IOException {
        retryWhenFull(0, action);
    }

    private void retryWhenFull(long bytes, IoAction<IOException> action) throws IOException {
        while (true) {
            try {
                action.run();
                return;
            } catch (BlockException e) {
                // Free space does not bring back what a failed sync has lost.
                if (e.kind() != Kind.NO_SPACE || Flusher.isPermanent(e)) {
                    throw e;
                }
                if (!spaceHandler.free(bytes)) {
                    spaceHandler.await(e);
                }
            }
        }
    }

    private void save(List<VolumeChange> changes) throws IOException {
        if (journal.needsBeforeImages()) {
            readAhead(changes);
            for (VolumeChange change : changes) {
                journal.save(images.get(change.volume()), change);
            }
            journal.sync();
        }
    }

    /// Prefetches the before-images of small changes, so that the drive reads them in parallel.
    private void readAhead(List<VolumeChange> changes) throws BlockException {
        ByteBuffer probe = CopyBuffers.take();
        try {
            for (VolumeChange change : changes) {
                if (change.length() < CopyBuffers.BYTES) {
                    images.get(change.volume()).prefetch(change.offset(), probe);
                }
            }
        } finally {
            CopyBuffers.giveBack(probe);
        }
    }

    private void write(List<VolumeChange> changes) throws IOException {
        Set<ReplicaImage> written = new HashSet<>();
        for (VolumeChange change : changes) {
            ReplicaImage image = images.get(change.volume());
            image.write(change);
            written.add(image);
        }
        for (ReplicaImage image : written) {
            image.sync();
        }
    }

    /// Opens a view of a volume at the start of a segment, and pins that recovery point until it is closed.
    ///
    /// @throws BlockException if the recovery point is gone
    public PointInTimeView view(String description, int volume, long bytes, Segment start) throws BlockException {
        ReplicaImage image = images.get(volume);
        long first = start.span().first();
        journal.pin(first);
        PointInTimeView.Source source = new PointInTimeView.Source() {
            @Override
            public List<Segment> segments() throws BlockException {
                List<Segment> segments = journal.since(first);
                if (segments.isEmpty()) {
                    throw new BlockException(Kind.GONE, description + " has been closed and has expired");
                }
                return segments;
            }

            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                image.read(offset, target);
            }

            @Override
            public List<Extent> extents(long offset, long length) throws BlockException {
                return image.extents(offset, length);
            }

            @Override
            public void release() {
                journal.unpin(first);
            }
        };
        return new PointInTimeView(description, source, volume, bytes);
    }

    public SpaceHandler space() {
        return spaceHandler;
    }

    public Journal journal() {
        return journal;
    }

    /// Returns the images, by volume number.
    public List<ReplicaImage> images() {
        return images;
    }
}
