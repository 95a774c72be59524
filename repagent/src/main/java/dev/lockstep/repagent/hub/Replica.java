package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// The newest state of a machine's disks, and its journal. One thread changes it.
///
/// **The order on disk.** Old bytes are durable in the journal before they are overwritten, and the
/// new ones are before their number is confirmed. So a crash at any moment leaves every moment of
/// the journal whole, and whoever sends again what was not confirmed has the newest state back.
final class Replica {
    private final Journal journal;
    private final List<HostFile> images;
    private final RoomWait roomWait;

    /// @param images of the volumes, each as long as its volume
    Replica(Journal journal, List<HostFile> images, RoomWait roomWait) {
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
        makingRoom(() -> journal.reach(moment));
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
                HostFile image = images.get(change.volume());
                journal.save(change.volume(), image, change.offset(), change.length());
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
                    boolean _ = images.get(change.volume())
                            .readNow(change.offset(), probe.clear().limit(1));
                }
            }
        } finally {
            CopyBuffers.giveBack(probe);
        }
    }

    private void write(List<VolumeChange> changes) throws IOException {
        Set<HostFile> written = new HashSet<>();
        for (VolumeChange change : changes) {
            HostFile image = images.get(change.volume());
            if (change.data().hasRemaining()) {
                write(image, change.offset(), change.data());
            } else {
                image.zero(change.offset(), change.length(), WriteFlag.UNMAP);
            }
            written.add(image);
        }
        for (HostFile image : written) {
            image.sync();
        }
    }

    /// Through a direct buffer: a file takes no other without handing it to another thread.
    private static void write(HostFile image, long offset, ByteBuffer data) throws BlockException {
        ByteBuffer piece = CopyBuffers.take();
        try {
            for (int at = 0; at < data.remaining(); at += piece.limit()) {
                int length = Math.min(piece.capacity(), data.remaining() - at);
                piece.clear().limit(length).put(0, data, data.position() + at, length);
                if (!image.writeNow(offset + at, piece)) {
                    image.write(offset + at, piece);
                }
            }
        } finally {
            CopyBuffers.giveBack(piece);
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
    List<HostFile> images() {
        return images;
    }
}
