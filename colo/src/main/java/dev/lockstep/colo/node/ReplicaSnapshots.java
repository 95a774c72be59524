package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The snapshots of a volume, as the cluster service uses them on one member. Thread-safe.
///
/// A snapshot is taken on the primary by [#prepare], [#hold], [#cut] and [#awaitDurable]. An exception ends the
/// attempt, and the next one needs a new ID. Some members may have committed the old one, so it needs a tombstone.
///
/// @hidden
public interface ReplicaSnapshots {
    /// The error of a revert that another command has ended. Its argument is the volume's name.
    String ABANDONED =
            "another command has abandoned or replaced the revert of %s; revert again if it needs this snapshot's data";

    /// A durable copy of a snapshot on this member.
    ///
    /// @param sizeBytes the size of the volume when the snapshot was taken
    /// @param usedBytes the space of the blocks that were overwritten between this snapshot and the next
    /// @param lostBytes the size of the blocks that could not be read when they were overwritten
    /// @hidden
    record Held(Nonce id, long sizeBytes, long usedBytes, long lostBytes) {}

    /// What a revert would cost on this member.
    ///
    /// @param spaceBytes how much it allocates
    /// @param lostBytes how much it fills with zeroes, because the snapshot lacks the data
    /// @hidden
    record RevertNeeds(long spaceBytes, long lostBytes) {}

    boolean isPrimary();

    /// Does the slow part of a snapshot, before any client is held. The attempt expires after 30 s.
    ///
    /// The first call raises the format of the membership record, which release 0.2.0-beta3 cannot read.
    void prepare(Nonce id) throws IOException, InterruptedException;

    /// Holds the requests of the clients, and returns when none is in flight. The hold ends after at most 2 s.
    void hold(Nonce id) throws IOException, InterruptedException;

    /// Cuts the snapshot on the members, and releases the clients. It fails if the hold has ended.
    void cut(Nonce id) throws IOException, InterruptedException;

    /// Commits the snapshot, and returns when at least the volume's minimum of members has it durably.
    void awaitDurable(Nonce id) throws IOException, InterruptedException;

    /// Ends the attempt with this ID, if it is in progress, and releases the clients. It does not block.
    void abort(Nonce id);

    /// Whether the primary knows of clients on any host. Another host reports its first client a moment after that has
    /// connected, and disconnects it if a revert has begun meanwhile.
    boolean hasClients();

    /// Reverts the volume on its primary, and returns when it serves again. Newer snapshots are kept.
    ///
    /// Once the membership record holds the intent, the next primary completes the revert after any failure.
    ///
    /// @throws IOException if the volume has clients, or the revert is abandoned or has not completed on this node
    void revert(Nonce id) throws IOException, InterruptedException;

    /// Gives up a revert whose snapshot no member has any more. The volume is then served as it is, partly reverted.
    void abandonRevert() throws IOException, InterruptedException;

    /// Replaces what this member knows of the catalog. It does not block. A snapshot in neither set is kept.
    ///
    /// @param wanted the complete snapshots; missing ones are copied from any member that has them
    /// @param deleted the snapshots that have a tombstone
    void retain(Set<Nonce> wanted, Set<Nonce> deleted);

    /// Returns the intact snapshots of this member, oldest first. It does not block.
    List<Held> list();

    /// Whether this member has yet to free the space of deleted snapshots, including damaged ones. It does not block.
    ///
    /// @param deleted the IDs that have a tombstone
    boolean isReclaiming(Set<String> deleted);

    /// Returns the snapshots that this member is copying, and may still receive after their deletion. It does not
    /// block.
    Set<Nonce> incoming();

    /// Returns why the last copy, deletion or revert failed, until one succeeds.
    Optional<String> error();

    /// Opens a read-only view of a snapshot, which the caller closes. Its requests fail once the snapshot is deleted
    /// or the replica has stopped.
    BlockDevice open(Nonce id) throws BlockException;

    /// Returns the next ranges from an offset on in which two snapshots may differ, in ascending order; nothing at the
    /// end. The caller continues at the end of the last range.
    List<Extent> changes(Nonce older, Nonce newer, long offset) throws BlockException;

    /// Returns what a revert to a snapshot would cost, and fails if this member has no intact copy.
    ///
    /// @param verifies whether to read the snapshot's data first
    RevertNeeds revertNeeds(Nonce id, boolean verifies) throws BlockException;

    /// Returns the snapshots that would be intact if the image had not been suspected of a change. It does not block.
    default List<Nonce> doubted() {
        return List.of();
    }

    /// Makes a [#doubted] snapshot count as intact, with whatever the image had at that time.
    default void trust(Nonce id) throws BlockException {
        throw new BlockException(BlockException.Kind.GONE, "this member has no doubted copy of the snapshot " + id);
    }
}
