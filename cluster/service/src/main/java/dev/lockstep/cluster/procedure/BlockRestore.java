package dev.lockstep.cluster.procedure;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.ReadOnlyExports;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Writes the lost blocks of a volume again, and no others. Those of an encrypted volume are copied as cipher text.
public record BlockRestore(ClusterClient client, String name) {
    /// Copies the lost ranges from the same offsets of a source, and returns their size.
    ///
    /// @param source null for zeroes
    public long run(@Nullable Gate source) throws IOException, InterruptedException {
        try {
            VolumeStatus volume = awaitUnused();
            if (lost(volume).isEmpty()) {
                throw new IOException("none are known; `lockstep volume verify %s` checks every block".formatted(name));
            }
            requireWriter(volume);
            if (source != null && source.size() > volume.storedBytes()) {
                throw new IOException(
                        "the source is larger than the volume, so it is not a copy of it; choose another");
            }
            String plain = volume.sha256() == null ? "" : ReadOnlyExports.UNCHANGED;
            String suffix = volume.encryption() == null ? plain : ClientServer.ENCRYPTED;
            try (RemoteDevice target = RemoteDevice.open(RemoteOptions.of(volume.exportWith(suffix)))) {
                if (source != null && volume.encryption() != null && !hasHeaderOf(source, new Gate(target), volume)) {
                    throw new IOException(
                            "the source is not encrypted with its key; choose one of its snapshots, or a raw image that was restored from its backup");
                }
                return restore(source, new Gate(target));
            }
        } catch (IOException e) {
            throw new IOException(
                    "cannot restore the lost blocks of %s: %s".formatted(Names.quote(name), e.getMessage()), e);
        }
    }

    /// Whether a source has an encrypted volume's LUKS header. If the volume has lost that, any of Lockstep's passes.
    private boolean hasHeaderOf(Gate source, Gate target, VolumeStatus volume) throws IOException {
        boolean hasLostHeader = lost(volume).stream().anyMatch(it -> it.offset() == 0);
        return ThinMark.isOn(source)
                && (hasLostHeader || LuksVolume.header(source, 0).equals(LuksVolume.header(target, 0)));
    }

    /// A client could write a lost block just before it is restored, and that write would be undone.
    private VolumeStatus awaitUnused() throws IOException, InterruptedException {
        VolumeStatus volume = client.volume(name);
        if (volume.sha256() != null) {
            return volume;
        }
        if (volume.holder() != null) {
            throw new IOException(volume.describeClaim());
        }
        VolumeStatus latest = client.awaitDisconnects(volume);
        if (latest.clients() > 0) {
            throw new IOException("it has clients; stop its guest, or disconnect them");
        }
        return latest;
    }

    private void requireWriter(VolumeStatus volume) throws IOException, InterruptedException {
        ClusterStatus status = client.status();
        for (GuestStatus guest : status.guests()) {
            if (guest.name().equals(volume.guest()) && !guest.host().equals(status.host())) {
                throw new IOException("only the host of its guest may write to it; run the command on " + guest.host());
            }
        }
    }

    private List<Side.Range> lost(VolumeStatus volume) throws IOException {
        if (volume.health() == VolumeStatus.Health.UNAVAILABLE) {
            throw new IOException("it is unavailable; see `lockstep volume status %s`".formatted(name));
        }
        return volume.integrity() == null ? List.of() : volume.integrity().lost();
    }

    /// The status lists only the first ranges, so it is read until it has none.
    private long restore(@Nullable Gate source, Gate target) throws IOException, InterruptedException {
        long bytes = 0;
        List<Side.Range> ranges = lost(client.volume(name));
        while (!ranges.isEmpty()) {
            for (Side.Range range : ranges) {
                long end = Math.min(target.size(), range.offset() + range.length());
                for (long at = range.offset(); at < end; at += BLOCK_BYTES) {
                    bytes += restoreBlock(source, target, at, (int) Math.min(BLOCK_BYTES, end - at));
                }
            }
            target.flush();
            List<Side.Range> before = ranges;
            ranges = lost(client.volume(name));
            if (ranges.equals(before)) {
                throw new IOException("they are still lost after they were written; check the drives");
            }
        }
        return bytes;
    }

    /// Returns the bytes written: none if the block can be read again, as after the return of a replica.
    private static int restoreBlock(@Nullable Gate source, Gate target, long offset, int length) throws IOException {
        try {
            target.read(offset, ByteBuffer.allocate(length));
            return 0;
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
        }
        ByteBuffer data = ByteBuffer.allocate(length);
        try {
            if (source != null) {
                source.read(offset, data);
            }
        } catch (BlockException e) {
            throw new IOException(
                    "the source lacks the block at offset %d (%s); choose another snapshot or backup"
                            .formatted(offset, e.getMessage()),
                    e);
        }
        target.write(offset, data.clear(), WriteFlag.NONE);
        return length;
    }
}
