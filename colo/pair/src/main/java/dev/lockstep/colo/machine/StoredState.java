package dev.lockstep.colo.machine;

import java.util.Optional;

/// What a node finds on stable storage when it starts.
///
/// @param record the content of the state file; empty if the disk was never in a pair
/// @param lastSynced the generation in which the peer was last in sync, if the write-intent bitmap
///     covers every write since then
/// @param markedBytes the size of the regions that the bitmap marks
/// @param owner the volume's owner when the record was stored
/// @param stamp the last stamp, or 0 if there is none; see [Message.Stamp]
/// @param modifiedMillis when the disk was last written, by the clock of its host; 0 if that is unknown
/// @param storedMillis when the record was stored, by the same clock
/// @param id identifies the node for the life of its state file
/// @param leaseNanos see [Action.Store]; 0 if the release that stored the record did not store it
/// @param grown whether disks were added or rearranged, or another program has grown one and may have modified it too
public record StoredState(
        Optional<DurableRecord> record,
        DiskIdentity disk,
        Optional<Nonce> lastSynced,
        long markedBytes,
        Optional<Ownership> owner,
        Optional<Enrolment> enrolment,
        long stamp,
        long modifiedMillis,
        long storedMillis,
        Optional<Nonce> id,
        long leaseNanos,
        boolean grown,
        DiskContent content) {
    /// Creates the state of a pair's node that has stored nothing besides its record and its bitmap.
    public StoredState(Optional<DurableRecord> record, DiskIdentity disk, Optional<Nonce> lastSynced) {
        this(
                record,
                disk,
                lastSynced,
                0,
                Optional.empty(),
                Optional.empty(),
                0,
                0,
                0,
                Optional.empty(),
                0,
                false,
                DiskContent.OWN);
    }

    /// Returns the state of a known disk that has no write-intent bitmap.
    public static StoredState of(Optional<DurableRecord> record) {
        return new StoredState(record, DiskIdentity.SAME, Optional.empty());
    }
}
