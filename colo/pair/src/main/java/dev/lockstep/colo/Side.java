package dev.lockstep.colo;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A running node of a replicated pair, in either role.
///
/// Methods block until the operation is complete, and may be called concurrently from any thread. A
/// rejected operation throws a [QmpException] with the cause and the remedy.
public interface Side extends AutoCloseable {
    /// The result of a failover.
    ///
    /// @param droppedBytes how many bytes of the primary's writes were discarded
    /// @param lastHeardMs the time since the primary's last heartbeat; null if none was received
    record FailoverOutcome(long droppedBytes, @Nullable Long lastHeardMs) {}

    /// How long a checkpoint suspended the guest's I/O, in microseconds.
    ///
    /// @param totalMicros the whole pause
    /// @param drainMicros the wait for requests in flight
    /// @param flushMicros the final flush of both disks, which follows one made before the pause
    record Pause(long totalMicros, long drainMicros, long flushMicros) {
        @Override
        public String toString() {
            return "the guest was held for %d us: %d us draining, %d us flushing"
                    .formatted(totalMicros, drainMicros, flushMicros);
        }
    }

    /// A range of the disk, in bytes.
    record Range(long offset, long length) {}

    /// The outcome of a vote on a range in which the copies of a volume differ.
    ///
    /// @param majority whether the right copy is known: by its checksum, by a majority or by the operator's choice.
    ///     If not, a repair changes nothing
    /// @param minority the members whose copies are wrong or cannot be read; all if the range is lost
    record Vote(long offset, long length, boolean majority, List<String> minority) {
        /// Whether no member in sync can read the range.
        public boolean lost() {
            return !majority && !minority.isEmpty();
        }
    }

    /// A fault that a verification has found in the copies of a snapshot.
    ///
    /// @param snapshot the snapshot's ID
    /// @param length 0 if the fault is not in a particular range
    /// @param outcome `damaged`, `differs`, `no-majority` or `repaired`
    /// @param members those whose copies are affected
    record SnapshotFault(String snapshot, long offset, long length, String outcome, List<String> members) {
        /// The copy fails its checksums or lacks a file. The member replaces it if another one has the snapshot.
        public static final String DAMAGED = "damaged";

        /// The copies are outvoted, and no repair was requested.
        public static final String DIFFERS = "differs";

        public static final String NO_MAJORITY = "no-majority";
        public static final String REPAIRED = "repaired";
    }

    /// The result of comparing a part of the disks.
    ///
    /// @param endBytes the offset at which the comparison ended, and the next one should begin
    /// @param votes one for each differing range, on a volume with members; empty for a pair
    /// @param snapshots the faults in the snapshots of a cluster's volume
    record Verified(
            long endBytes,
            long diskBytes,
            List<Range> differing,
            @JsonInclude(JsonInclude.Include.NON_EMPTY) List<Vote> votes,
            @JsonInclude(JsonInclude.Include.NON_EMPTY) List<SnapshotFault> snapshots) {
        /// Creates the result of a volume whose snapshots have no faults.
        public Verified(long endBytes, long diskBytes, List<Range> differing, List<Vote> votes) {
            this(endBytes, diskBytes, differing, votes, List.of());
        }
    }

    /// Returns a snapshot of the node's status. It never waits for I/O or for the peer.
    Status status();

    /// Runs a command of the node's monitor.
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;

    /// Takes a checkpoint on both nodes. On a secondary without a session, discards its guest's writes
    /// instead. Rejected in sync mode, and on a secondary that is in a session.
    ///
    /// @return the new epoch
    long checkpoint() throws IOException, InterruptedException;

    /// Promotes a secondary without interrupting its guest. Returns when the promotion is durable and
    /// the node serves. Durable buffers are committed in the background, and volatile ones before it returns.
    /// Rejected on a primary and, unless forced, if data could be lost.
    FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException;

    /// Returns the target of `lockstep colo failover` without `--to`. It is the latest write, unless a second guest has
    /// run on this node or only its checkpoint is consistent.
    FailoverTo defaultFailoverTarget();

    /// Connects a degraded primary to a secondary and starts a resync while the guest runs. The
    /// previous peer receives only the out-of-sync blocks. Returns once the copy has begun.
    ///
    /// @param force overwrite even a secondary that was promoted or is newer
    void resync(NbdUri secondary, Address secondaryMonitor, boolean force) throws IOException, InterruptedException;

    /// Starts a resync of the last peer of a degraded primary, or of its configured peer if it has had no
    /// other. Rejected if the node knows no peer.
    ///
    /// @param force overwrite even a secondary that was promoted or is newer
    void resync(boolean force) throws IOException, InterruptedException;

    /// Returns the limit for the resyncs that this node runs as the primary, in bytes per second; 0 for none.
    long resyncRate() throws QmpException;

    /// Sets [#resyncRate] until the node stops, also for a resync in progress. Rejected on the target of a resync.
    void setResyncRate(long bytesPerSecond) throws QmpException;

    /// Compares the in-sync disks from an offset on, for about a second. Rejected on a secondary.
    ///
    /// @param repair whether to copy the ranges that differ to the secondary. On a volume with members,
    ///     the copies that fail their checksums or are outvoted are rewritten instead, even the primary's
    Verified verify(long offset, boolean repair) throws IOException;

    /// Repairs like [#verify], and takes one member's data where neither the checksums nor a majority decide.
    /// The copies of a pair are named `primary` and `secondary`.
    Verified repair(long offset, String preferred) throws IOException;

    /// Swaps the primary and the secondary without data loss. Returns when the peer has taken over.
    /// Rejected on a secondary, and on a node without automatic role selection.
    void switchover() throws IOException;

    /// Makes a member the primary without data loss, like [#switchover()].
    void switchover(String member) throws IOException;

    /// Adds a member, which is then resynchronised. A running pair gets a membership record first. This and the
    /// following changes are rejected on a secondary, return when the record is stored, and may be repeated.
    void addMember(Member member) throws IOException, InterruptedException;

    /// Removes a member.
    ///
    /// @param force remove it even if too few members are in sync without it
    void removeMember(String name, boolean force) throws IOException, InterruptedException;

    /// Sets below how many members in sync writes wait; 0 for the default.
    void setMinReplicas(int count) throws IOException, InterruptedException;

    /// Grows a disk to at least the given size. On the primary, this grows it on both nodes. A node
    /// without automatic role selection does not grow its image.
    ///
    /// @param disk the disk's name; empty for a pair's only disk
    /// @return the disk's size on this node, in bytes
    long grow(String disk, long bytes) throws IOException, InterruptedException;

    /// Lets a primary continue without a replica, whatever its `--on-peer-loss` is. The caller confirms
    /// that the secondary is gone. Rejected on a secondary.
    void goAlone() throws IOException, InterruptedException;

    /// Returns how long the last checkpoint suspended the guest's I/O. Rejected on a secondary.
    Pause lastPause() throws QmpException;

    /// Returns the export of each disk, with the port that was chosen.
    List<NbdUri> guestExports();

    /// Waits until the monitor receives `quit`, or the node ends because of a failure.
    ///
    /// @throws IOException if the node has failed
    void awaitQuit() throws IOException, InterruptedException;

    /// Stops cleanly: flushes the disks, updates the state file, notifies the peer and closes all
    /// listeners.
    @Override
    void close() throws IOException;
}
