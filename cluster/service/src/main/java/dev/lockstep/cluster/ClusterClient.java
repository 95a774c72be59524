package dev.lockstep.cluster;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.PairTls;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Runs the commands on hosts and on the whole cluster, as well as those on volumes. Thread-safe.
public final class ClusterClient extends VolumeClient {
    /// Creates a client over a connection, which it closes.
    public ClusterClient(Connection connection) {
        super(connection);
    }

    /// Connects to a host's control socket or monitor.
    public static ClusterClient connect(Address address, PairTls tls) throws IOException, InterruptedException {
        return new ClusterClient(Network.of(tls).connect(address, Call.TIMEOUT));
    }

    /// Returns the status of all hosts and volumes. It works without etcd.
    public ClusterStatus status() throws IOException, InterruptedException {
        return call(ClusterCalls.STATUS, Call.NOTHING);
    }

    /// Keeps the schedules for all away from new volumes until they have joined a guest.
    ///
    /// @param lasting whether that outlasts an interruption of the caller
    public void deferSchedules(List<String> volumes, boolean lasting) throws InterruptedException {
        try {
            Nothing _ = call(ScheduleCalls.DEFER, new ScheduleCalls.Defer(volumes, lasting));
        } catch (IOException _) {
            // A failure costs only needless snapshots and backups.
        }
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
}
