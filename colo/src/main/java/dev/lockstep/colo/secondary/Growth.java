package dev.lockstep.colo.secondary;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.Peer;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// Makes a disk longer while its side is stopped. A side that leads has left a last checkpoint by
/// then, so both disks are whole and equal throughout, and neither needs buffers.
///
/// @param follower who grows first; null on the side that follows
record Growth(Disks.Disk disk, long bytes, @Nullable Peer follower) {
    private static final long POLL_NANOS = TimeUnit.MILLISECONDS.toNanos(20);
    private static final int SECTOR_BYTES = 512;

    /// The side that follows has not come back.
    static final class PartnerLost extends IOException {
        private static final long serialVersionUID = 1;

        PartnerLost(Peer peer) {
            super("%s did not come back with a longer disk; ask again when the pair runs".formatted(peer.monitor()));
        }
    }

    /// Refuses what is known to fail, before anybody is stopped.
    ///
    /// @param edge the way to the disk
    void check(State state, Gate edge) throws IOException, InterruptedException {
        if (bytes % SECTOR_BYTES != 0) {
            throw new QmpException("%d bytes are no whole sectors: give a multiple of 512".formatted(bytes));
        }
        if (!(edge.device() instanceof Resizable)) {
            throw new QmpException("%s has a format whose length is fixed".formatted(disk.image()));
        }
        Path file = disk.file();
        if (file != null && !Files.isRegularFile(file) && !edge.placesOnWrite()) {
            try (FileChannel volume = FileChannel.open(file)) {
                if (volume.size() != bytes) {
                    throw new QmpException("%s is a device of %d bytes: give it the new length first, on both hosts"
                            .formatted(file, volume.size()));
                }
            }
        }
        if (follower == null && (state == State.RUNNING || state == State.SYNCING)) {
            throw new QmpException("this side is a secondary; ask its primary");
        }
        if (follower != null && state != State.RUNNING && (state != State.DEGRADED || !hasGrown(follower, 0))) {
            throw new QmpException("this side is %s; ask again when the pair runs".formatted(state.label()));
        }
    }

    /// Does it. Nobody has the disk or its buffers open.
    void run(SecondaryOptions.Buffers buffers) throws IOException, InterruptedException {
        if (follower != null) {
            await(follower);
        }
        if (buffers instanceof SecondaryOptions.Buffers.Durable(Path folder)) {
            BufferFolder.forget(folder);
        }
        try (OpenImage image = OpenImage.open(disk.tree(), Inherited.NOTHING, Drivers.all())) {
            Gate edge = image.connect(false);
            // A volume was made longer by its manager.
            if (edge.size() < bytes) {
                edge.resize(bytes);
                edge.flush();
            }
        }
    }

    private void await(Peer peer) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + PrimaryOptions.IO_TIMEOUT_DEFAULT.toNanos();
        while (!hasGrown(peer, bytes)) {
            if (System.nanoTime() - deadline >= 0) {
                throw new PartnerLost(peer);
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }

    /// @param ordered the length that it is told to have meanwhile
    private boolean hasGrown(Peer peer, long ordered) throws QmpException, InterruptedException {
        try {
            return peer.grow(disk.name(), ordered) >= bytes;
        } catch (QmpException e) {
            throw new QmpException("at %s: %s".formatted(peer.monitor(), e.description()));
        } catch (IOException _) {
            // It starts again, or is gone.
            return false;
        }
    }
}
