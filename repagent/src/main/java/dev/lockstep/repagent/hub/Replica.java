package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;

/// The newest state of a machine's disks, and its journal. One thread changes it.
///
/// **The order on disk.** Old bytes are durable in the journal before they are overwritten, and the
/// new ones are before their number is confirmed. So a crash at any moment leaves every moment of
/// the journal whole, and whoever sends again what was not confirmed has the newest state back.
final class Replica {
    private final Journal journal;
    private final List<ReplicaImage> images;
    private final RoomWait roomWait;

    /// @param images of the volumes, each as long as its volume
    Replica(Journal journal, List<ReplicaImage> images, RoomWait roomWait) {
        this.journal = journal;
        this.images = images;
        this.roomWait = roomWait;
    }

    /// What is done when there is no room and only one moment is left.
    @FunctionalInterface
    interface RoomWait {
        /// Waits before it is tried again.
        ///
        /// @throws IOException if it is not to be tried again
        void await(BlockException noRoom) throws IOException;

        /// The oldest moment has gone instead.
        default void spared() {}
    }

    /// Makes changes, in their order. They are durable on return, and so is their number. Where
    /// there is no room the oldest moments go.
    ///
    /// @param sequence that of the last change
    void apply(List<VolumeChange> changes, long sequence) throws IOException {
        makingRoom(() -> save(changes));
        makingRoom(() -> write(changes));
        // From here on nothing is written again: of two changes of a sector the older one would be
        // there for a moment, while the number of both may be durable.
        makingRoom(() -> journal.confirm(sequence));
    }

    /// The disks show this moment now.
    void reach(RecoveryPoint moment) throws IOException {
        for (ReplicaImage image : images) {
            makingRoom(image::syncChecksums);
        }
        makingRoom(() -> journal.reach(moment));
    }

    /// Marks the clusters as unchecked whose checksums a crash may have lost: those written since the
    /// newest recovery point, or all if there is none. Called once, after opening.
    void markRecentWritesUnchecked() throws IOException {
        try {
            if (journal.hasMoments()) {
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
                sealed.unmap();
            }
            if (segment.start() != null) {
                return;
            }
        }
    }

    /// Returns the damage found so far in the journal and the images.
    List<Damage> damage() {
        return Stream.concat(
                        journal.segments().stream().map(Segment::damage),
                        images.stream().map(ReplicaImage::damage))
                .filter(Objects::nonNull)
                .toList();
    }

    private interface Storing {
        void store() throws IOException;
    }

    private void makingRoom(Storing storing) throws IOException {
        while (true) {
            try {
                storing.store();
                return;
            } catch (BlockException e) {
                if (e.kind() != Kind.NO_SPACE) {
                    throw e;
                }
                makeRoom(e);
            }
        }
    }

    private void makeRoom(BlockException noRoom) throws IOException {
        boolean isFreed = false;
        try {
            isFreed = journal.dropOldest() > 0;
        } catch (BlockException _) {
            // That needs room too.
        }
        if (isFreed) {
            roomWait.spared();
        } else {
            roomWait.await(noRoom);
        }
    }

    private void save(List<VolumeChange> changes) throws IOException {
        if (journal.hasMoments()) {
            readAhead(changes);
            for (VolumeChange change : changes) {
                journal.save(images.get(change.volume()), change);
            }
            journal.sync();
        }
    }

    /// Has the drive fetch the old bytes of small changes all at once: a read that will not wait for a page still
    /// has the kernel begin with it.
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

    /// A volume as it was when a segment began.
    ///
    /// @param isNeeded whether the moment stays even where space is short
    /// @throws BlockException if the moment is gone
    PastDisk view(String description, int volume, Segment start, boolean isNeeded) throws BlockException {
        return new PastDisk(description, journal, volume, images.get(volume), start, isNeeded);
    }

    Journal journal() {
        return journal;
    }

    /// The volumes as they are now, by their numbers.
    List<ReplicaImage> images() {
        return images;
    }
}
