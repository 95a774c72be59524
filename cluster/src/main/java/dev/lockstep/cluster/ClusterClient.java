package dev.lockstep.cluster;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.runtime.Deadline;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Runs the cluster's commands on the service of any host. Thread-safe.
///
/// A rejected command throws an [IOException] whose message is complete. A command that starts long work returns once
/// the request is stored, and the cluster completes it even if the caller ends; [VolumeStatus#settled] shows its end.
///
/// @hidden
public final class ClusterClient implements AutoCloseable {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// Writes the initial content of a volume.
    @FunctionalInterface
    public interface Importer {
        /// Writes to the volume, which reads as zeroes, flushes it and disconnects.
        void write(NbdUri export) throws IOException, InterruptedException;
    }

    private final Connection connection;

    /// Creates a client over a connection, which it closes.
    public ClusterClient(Connection connection) {
        this.connection = connection;
    }

    /// Connects to a host's control socket or monitor.
    public static ClusterClient connect(Address address, PairTls tls) throws IOException, InterruptedException {
        return new ClusterClient(Network.of(tls).connect(address, Call.TIMEOUT));
    }

    /// Runs a command of the service.
    public <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        try {
            return connection.call(call, arguments);
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND && call.feature() != null) {
                throw new QmpException(
                        e.errorClass(),
                        "cannot run %s: the service of this host runs an earlier release; upgrade Lockstep, and restart the service"
                                .formatted(call.name()));
            }
            throw e;
        }
    }

    /// Returns the status of all hosts and volumes. It works without etcd.
    public ClusterStatus status() throws IOException, InterruptedException {
        return call(ClusterCalls.STATUS, Call.NOTHING);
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

    /// Rejects writes that do not fit into the pools. Returns empty if the service's release cannot check that.
    ///
    /// @param partial whether new volumes may start with fewer replicas for lack of space
    public Optional<VolumeCalls.SpacePlan> planSpace(List<VolumeCalls.Demand> volumes, boolean partial)
            throws IOException, InterruptedException {
        try {
            return Optional.of(call(VolumeCalls.PLAN_SPACE, new VolumeCalls.Demands(volumes, partial)));
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND) {
                return Optional.empty();
            }
            throw e;
        }
    }

    /// Creates an empty volume, and returns when it accepts writes.
    ///
    /// @param replicas 0 for the default: three, or two in a cluster of two hosts
    public VolumeStatus create(String name, long sizeBytes, int replicas) throws IOException, InterruptedException {
        return create(new VolumeCalls.Demand(name, 0, sizeBytes, replicas));
    }

    /// Creates an empty volume on hosts that have room for its data.
    public VolumeStatus create(VolumeCalls.Demand volume) throws IOException, InterruptedException {
        return begin(volume, false, null);
    }

    /// Creates a volume with content. If the importer fails or this process ends first, the volume is deleted.
    public VolumeStatus create(String name, long sizeBytes, int replicas, Importer importer)
            throws IOException, InterruptedException {
        return create(new VolumeCalls.Demand(name, 0, sizeBytes, replicas), null, importer);
    }

    /// Creates a volume like [#create(String,long,int,Importer)], on hosts that have room for its data.
    ///
    /// @param sha256 the digest of the content, for a read-only volume; null for a writable one
    public VolumeStatus create(VolumeCalls.Demand volume, @Nullable String sha256, Importer importer)
            throws IOException, InterruptedException {
        String name = volume.name();
        VolumeStatus created = begin(volume, true, sha256);
        try {
            importer.write(created.exportWith(sha256 == null ? "" : ClientServer.RESERVED));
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

    private VolumeStatus begin(VolumeCalls.Demand volume, boolean importing, @Nullable String sha256)
            throws IOException, InterruptedException {
        boolean takesData = volume.data() > 0 && planSpace(List.of(), false).isPresent();
        return call(
                VolumeCalls.CREATE,
                new VolumeCalls.Create(
                        volume.name(),
                        volume.size(),
                        volume.replicas() == 0 ? null : volume.replicas(),
                        importing,
                        sha256,
                        takesData ? volume.data() : null,
                        volume.driveClass()));
    }

    /// Keeps the schedules for all away from new volumes until they have joined a guest.
    ///
    /// @param lasting whether that outlasts an interruption of the caller
    public void deferSchedules(List<String> volumes, boolean lasting) throws InterruptedException {
        try {
            Nothing _ = call(ScheduleCalls.DEFER, new ScheduleCalls.Defer(volumes, lasting));
        } catch (IOException _) {
            // A service of an earlier release lacks the command, which costs only needless snapshots and backups.
        }
    }

    /// Grows a volume, and returns when it has the new size.
    public VolumeStatus resize(String name, long sizeBytes) throws IOException, InterruptedException {
        return call(VolumeCalls.RESIZE, new VolumeCalls.Resize(name, sizeBytes));
    }

    /// Requests that a replica moves.
    ///
    /// @param to null to let the cluster choose
    public VolumeStatus move(String name, String from, @Nullable String to) throws IOException, InterruptedException {
        return call(VolumeCalls.MOVE, new VolumeCalls.Move(name, from, to));
    }

    /// Makes one copy of an unavailable volume the primary, and returns when the volume serves.
    ///
    /// @param force proceed even if flushed writes may be lost
    public VolumeStatus recover(String name, String from, boolean force) throws IOException, InterruptedException {
        return call(VolumeCalls.RECOVER, new VolumeCalls.Recover(name, from, force));
    }

    /// Deletes a volume and its data. Rejected if it has clients or belongs to a guest.
    public void delete(String name) throws IOException, InterruptedException {
        delete(name, false);
    }

    /// Deletes a volume like [#delete(String)], which rejects one that has snapshots.
    ///
    /// @param snapshots whether to delete those too
    public void delete(String name, boolean snapshots) throws IOException, InterruptedException {
        Nothing _ = call(VolumeCalls.DELETE, new VolumeCalls.Delete(name, snapshots));
    }

    /// Requests that a host gives up its primaries. The drain is complete when the host's status shows none.
    ///
    /// @param replicas whether its replicas move away too
    /// @param force proceed even if a volume would lack redundancy without this host
    public void drain(String host, boolean replicas, boolean force) throws IOException, InterruptedException {
        Nothing _ = call(ClusterCalls.DRAIN, new ClusterCalls.Drain(host, replicas, force));
    }

    /// Removes a host. Unless forced, it is rejected while the host has replicas, which [#drain] moves away.
    public void remove(String host, boolean force) throws IOException, InterruptedException {
        Nothing _ = call(ClusterCalls.REMOVE, new ClusterCalls.Remove(host, force));
    }

    /// Adds a drive to a host.
    ///
    /// @param host null for the host of this connection
    /// @param driveClass empty for none
    public DriveRecord addDrive(@Nullable String host, String path, String driveClass, boolean force)
            throws IOException, InterruptedException {
        return call(DriveCalls.ADD, new DriveCalls.Add(host, path, driveClass, force));
    }

    /// Requests or cancels the removal of the drive with a path or an ID.
    public DriveRecord removeDrive(@Nullable String host, String drive, boolean cancel)
            throws IOException, InterruptedException {
        return call(DriveCalls.REMOVE, new DriveCalls.Remove(host, drive, cancel));
    }

    /// Changes the class of the drive with a path or an ID.
    public DriveRecord setDriveClass(@Nullable String host, String drive, String driveClass)
            throws IOException, InterruptedException {
        return call(DriveCalls.SET_CLASS, new DriveCalls.SetClass(host, drive, driveClass));
    }

    /// Returns the members of the etcd that `cluster init` has configured; none if the cluster uses another.
    public List<EtcdMember> etcdMembers() throws IOException, InterruptedException {
        return List.of(call(ClusterCalls.ETCD_MEMBERS, Call.NOTHING));
    }

    /// Rebuilds the catalog from the pools after etcd has lost data.
    ///
    /// @param force proceed even if some hosts do not respond
    public ClusterCalls.Recovery recover(boolean force) throws IOException, InterruptedException {
        return call(ClusterCalls.RECOVER, new ClusterCalls.Recover(force));
    }

    @Override
    public void close() {
        connection.close();
    }
}
