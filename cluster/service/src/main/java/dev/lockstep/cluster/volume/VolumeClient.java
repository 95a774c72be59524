package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Runs the commands on volumes on the service of any host. Thread-safe.
///
/// A rejected command throws an [IOException] whose message is complete. A command that starts long work returns once
/// the request is stored, and the cluster completes it even if the caller ends; [VolumeStatus#settled] shows its end.
public class VolumeClient implements AutoCloseable {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// Writes the initial content of a volume.
    @FunctionalInterface
    public interface Importer {
        /// Writes to the volume, which reads as zeroes, flushes it and disconnects.
        void write(NbdUri export) throws IOException, InterruptedException;
    }

    private final Connection connection;

    /// Creates a client over a connection, which it closes.
    public VolumeClient(Connection connection) {
        this.connection = connection;
    }

    /// Runs a command of the service.
    public <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        return connection.call(call, arguments);
    }

    /// Returns the status of one volume. It works without etcd.
    public VolumeStatus volume(String name) throws IOException, InterruptedException {
        return call(VolumeCalls.STATUS, new VolumeCalls.Named(name));
    }

    /// Returns a volume's status without the clients that are just disconnecting.
    public VolumeStatus awaitDisconnects(VolumeStatus volume) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(VolumeStatus.DISCONNECT_TIMEOUT);
        VolumeStatus latest = volume;
        while (latest.clients() > 0 && deadline.pause(POLL_INTERVAL)) {
            latest = volume(volume.name());
        }
        return latest;
    }

    /// Rejects writes that do not fit into the pools.
    ///
    /// @param partial whether new volumes may start with fewer replicas for lack of space
    public VolumeCalls.SpacePlan planSpace(List<VolumeCalls.Demand> volumes, boolean partial)
            throws IOException, InterruptedException {
        return call(VolumeCalls.PLAN_SPACE, new VolumeCalls.Demands(volumes, partial));
    }

    /// Creates an empty volume, and returns when it accepts writes.
    ///
    /// @param replicas 0 for the default: three, or two in a cluster of two hosts
    public VolumeStatus create(String name, long sizeBytes, int replicas) throws IOException, InterruptedException {
        return create(new VolumeCalls.Demand(name, 0, sizeBytes, replicas));
    }

    /// Creates an empty volume on hosts that have room for its data.
    public VolumeStatus create(VolumeCalls.Demand volume) throws IOException, InterruptedException {
        return begin(volume, false, null, null);
    }

    /// Creates a volume with content, on hosts that have room for it. If the importer fails or this process ends
    /// first, the volume is deleted.
    ///
    /// @param sha256 the digest of the content, for a read-only volume; null for a writable one
    public VolumeStatus create(VolumeCalls.Demand volume, @Nullable String sha256, Importer importer)
            throws IOException, InterruptedException {
        return fill(begin(volume, true, sha256, null), sha256 == null ? "" : ClientServer.RESERVED, importer);
    }

    /// Creates an encrypted volume, whose importer writes the LUKS header and any cipher text. If it fails or this
    /// process ends first, the volume is deleted.
    public VolumeStatus createEncrypted(VolumeCalls.Demand volume, String keyId, Importer importer)
            throws IOException, InterruptedException {
        return fill(begin(volume, true, null, keyId), ClientServer.ENCRYPTED, importer);
    }

    private VolumeStatus fill(VolumeStatus created, String exportSuffix, Importer importer)
            throws IOException, InterruptedException {
        String name = created.name();
        try {
            importer.write(created.exportWith(exportSuffix));
        } catch (IOException | InterruptedException | RuntimeException e) {
            try {
                Nothing _ = call(VolumeCalls.END_IMPORT, new VolumeCalls.EndImport(name, created.id(), false));
            } catch (IOException suppressed) {
                e.addSuppressed(suppressed);
            }
            throw e;
        }
        Nothing _ = call(VolumeCalls.END_IMPORT, new VolumeCalls.EndImport(name, created.id(), true));
        return volume(name);
    }

    private VolumeStatus begin(
            VolumeCalls.Demand volume, boolean importing, @Nullable String sha256, @Nullable String keyId)
            throws IOException, InterruptedException {
        // An encrypted volume is imported even if it stays empty.
        boolean takesData = (importing && keyId == null) || volume.data() > 0;
        return call(
                VolumeCalls.CREATE,
                new VolumeCalls.Create(
                        volume.name(),
                        volume.size(),
                        volume.replicas() == 0 ? null : volume.replicas(),
                        importing,
                        sha256,
                        takesData ? volume.data() : null,
                        volume.driveClass(),
                        keyId));
    }

    /// Grows a volume, and returns when it has the new size.
    public VolumeStatus resize(String name, long sizeBytes) throws IOException, InterruptedException {
        return call(VolumeCalls.RESIZE, new VolumeCalls.Resize(name, sizeBytes));
    }

    /// Requests that a replica moves.
    ///
    /// @param to null to let the cluster choose
    /// @param drive the path or the ID of the new drive; null to let the cluster choose
    public VolumeStatus move(String name, String from, @Nullable String to, @Nullable String drive)
            throws IOException, InterruptedException {
        return call(VolumeCalls.MOVE, new VolumeCalls.Move(name, from, to, drive));
    }

    /// Makes one copy of an unavailable volume the primary, and returns when the volume serves.
    ///
    /// @param force proceed even if flushed writes may be lost
    public VolumeStatus recover(String name, String from, boolean force) throws IOException, InterruptedException {
        return call(VolumeCalls.RECOVER, new VolumeCalls.Recover(name, from, force));
    }

    /// Deletes a volume and its data. Rejected if it has clients or belongs to a guest.
    ///
    /// @param snapshots whether to delete its snapshots too; otherwise a volume with snapshots is rejected
    public void delete(String name, boolean snapshots) throws IOException, InterruptedException {
        Nothing _ = call(VolumeCalls.DELETE, new VolumeCalls.Delete(name, snapshots));
    }

    @Override
    public void close() {
        connection.close();
    }
}
