package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.nbd.Exports;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.SortedSet;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/// The volumes of one host, as the cluster's service uses them. [NodeHost] runs them on disks and sockets, and a
/// simulation in memory. Thread-safe.
///
/// The queries and commands accept a `VolumeSelector`, which does not match another volume with the same name.
public interface Nodes extends AutoCloseable {
    /// What a replica runs on.
    ///
    /// @param state the path of its state file
    /// @param members where to look for the primary, until there is a membership record
    /// @param decorator wraps the image
    record Setup(
            String volume,
            List<Member> members,
            Path image,
            String format,
            Path state,
            ImageLayer layer,
            SpaceGuard snapshotSpace,
            UnaryOperator<BlockDevice> decorator,
            Duration heartbeatTimeout) {}

    /// Where a replica is copied. Its directory holds only its own files.
    ///
    /// @param image the path of the new raw image, in an empty directory
    /// @param space admits each write to the copy
    record CopySetup(Path sourceImage, Path sourceState, Path image, SpaceGuard space) {}

    /// Starts a replica, and attaches its volume if necessary.
    ///
    /// @throws IOException if it cannot start, or the host already runs a replica of the volume
    void startReplica(Setup replica) throws IOException, InterruptedException;

    /// Returns the host's own monitor, for further commands and events.
    QmpServer monitor();

    /// Serves a volume of a cluster, by forwarding unless this host has a replica. It connects only to hosts that have
    /// the same volume. It is idempotent and does not block.
    ///
    /// @param members their addresses take precedence over those in the membership record
    /// @throws IllegalStateException if another volume is attached under the name
    void attach(String volume, VolumeIdentity identity, List<Member> members);

    /// Sets the listener of the replicas that start from now on.
    void onPromotion(NodeHost.PromotionListener listener);

    /// Stops the replica of a volume, if there is one, and closes its files. A primary hands its role over. The
    /// volume stays attached.
    void stopReplica(String volume) throws IOException;

    /// Begins to copy the running replica of a volume, within the limit of [#limitRebuilds]. It does not block.
    ReplicaCopy copyReplica(String volume, CopySetup setup) throws IOException;

    /// Makes the replica of a volume wait for another member that is about to restart, instead of continuing without
    /// it.
    void awaitRestart(String volume, String member) throws IOException, InterruptedException;

    /// Makes a stop that waits for a hung disk return, so that a replica with other files can start. The old files stay
    /// locked until the disk responds, and are then closed. It does not block.
    default void abandonReplica(String volume) {}

    /// Stops the replica of a volume, disconnects its clients, and forgets it. An unknown name is ignored.
    void detach(String volume) throws IOException;

    /// Returns the names of the volumes that this host serves.
    SortedSet<String> volumes();

    /// Returns the replica of a volume on this host.
    Optional<MemberNode> replica(String volume);

    /// Lets the replica of a volume claim the role in the present etcd, even if its last primary used another.
    void trustArbiter(String volume);

    /// Returns why the replica of a volume has stopped by itself, until another has started.
    Optional<String> failure(String volume);

    /// Returns how many connections on this host use a volume.
    int clients(String volume);

    /// Returns a volume as this host's clients use it.
    Optional<ServedVolume> served(String volume);

    /// Whether the clients on this host are the ones that write to a volume.
    boolean isWriter(String volume);

    /// Waits until this host has a route to the primary of a volume, and returns whether it has.
    boolean awaitServing(String volume, Duration timeout) throws InterruptedException;

    /// Whether this host has a route to the primary of a volume, and new clients see at least this size.
    boolean serves(String volume, long minBytes);

    /// Serves exports whose names are not those of volumes, such as snapshots.
    ///
    /// @param forPeers the exports on the replication listener
    void serveOthers(Exports forClients, Exports forPeers);

    /// Keeps new clients of this host away from some volumes; see `SharedServer.setReservations`.
    void setReservations(Function<String, Optional<String>> reasons);

    /// Also exports a volume as a vhost-user-blk device, until it is detached.
    void serveVhostUser(String volume, String serial, Path socket) throws IOException;

    /// Limits the requests of this host's clients of a volume, all together. An unknown volume is ignored.
    void limit(String volume, Limits limits);

    /// Limits the copies from this host to members that have no usable data, all together. One thread at a time calls
    /// this.
    ///
    /// @param bytesPerSecond 0 for no limit
    void limitRebuilds(long bytesPerSecond);

    /// Waits until the limit of [#limitRebuilds] admits another copy of this size. It cannot be interrupted.
    default void awaitRebuildLimit(long bytes) {}

    /// Sets the rate at which this host's primaries compute missing checksums, all together.
    default void limitBackfill(long bytesPerSecond) {}

    /// Stops without notifying any peer or flushing, as if the process had been killed.
    void crash();

    /// Stops all replicas like [#close], and accepts no further volumes. The monitor keeps running.
    void detachAll() throws IOException;

    /// Stops all replicas at once, and then the listeners. Primaries hand their roles over.
    ///
    /// @throws IOException also if no replica has stopped for 30 s, as when the disk hangs
    @Override
    void close() throws IOException;
}
