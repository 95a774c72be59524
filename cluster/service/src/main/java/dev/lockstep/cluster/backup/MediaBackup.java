package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Adds ISO images to a guest's backup. They never change, so they need no snapshot, and their increments are empty.
///
/// @param devices receives the volumes that are opened
record MediaBackup(SnapshotHost host, Repository repository, Closer devices, ReadPacer pacer, Consumer<String> log) {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    /// The source of an empty increment. It is read only if the chain breaks during the backup.
    private record UnopenedVolume(String description, long size) implements BlockDevice {
        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            throw new BlockException(
                    BlockException.Kind.GONE,
                    "the last backup of %s can no longer be continued; run the backup again".formatted(description));
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            throw new BlockException(BlockException.Kind.READ_ONLY, description + " is read-only");
        }
    }

    /// Returns the disk for a read-only volume; empty if it has to be copied, and is unavailable or damaged.
    ///
    /// @param full whether it is copied although the repository has it
    Optional<SnapshotBackup.Disk> prepare(VolumeRecord medium, boolean full) throws IOException, InterruptedException {
        Optional<SnapshotBackup.Disk> increment = increment(medium);
        if (increment.isPresent() && !full) {
            return increment;
        }
        try {
            return Optional.of(disk(medium, pacer.limit(openVerified(medium)), null));
        } catch (IOException e) {
            Interruption.check();
            log.accept("cannot copy %s: %s".formatted(medium.name(), e.getMessage()));
            // The retention would otherwise delete what may be the last copy.
            return increment.isPresent() && isIntact(medium) ? increment : Optional.empty();
        }
    }

    private Optional<SnapshotBackup.Disk> increment(VolumeRecord medium) throws IOException, InterruptedException {
        Manifest.Disk last = repository.manifest().head(history(medium));
        if (last == null || !last.lost().isEmpty() || repository.chainObstacle(medium.name(), last) != null) {
            return Optional.empty();
        }
        return Optional.of(disk(
                medium,
                new UnopenedVolume(medium.name(), last.sizeBytes()),
                repository.manifest().backupOf(last).sourceId()));
    }

    /// Damage to the last backup may be the reason for a full one.
    private boolean isIntact(VolumeRecord medium) throws IOException, InterruptedException {
        Manifest.Disk last = repository.manifest().head(history(medium));
        return last != null && new Verifier(repository, Verifier.Depth.CHECKSUM).damage(last.file()) == null;
    }

    private BlockDevice openVerified(VolumeRecord medium) throws IOException {
        RemoteOptions export = RemoteOptions.of(new NbdUri(host.local().config().export(), medium.name()))
                .withDeadlines(TIMEOUT, TIMEOUT);
        BlockDevice volume = devices.add(host.local().peers().network().open(export));
        if (!MediaVolumes.digest(volume).equals(medium.sha256())) {
            throw new IOException("it does not match its SHA-256");
        }
        return volume;
    }

    private SnapshotBackup.Disk disk(VolumeRecord medium, BlockDevice device, @Nullable String base) {
        String source = history(medium) + "@" + host.store().view().catalog().clusterId();
        return new SnapshotBackup.Disk(medium.name(), history(medium), source, device, base, _ -> List.of());
    }

    static String history(VolumeRecord medium) {
        return Manifest.Disk.MEDIUM + medium.id();
    }
}
