package dev.lockstep.colo.machine;

import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.core.NodeState;

/// Mutation testing hooks that make a simulated daemon deviate from the real one. The defaults change nothing.
interface Mutation {
    /// The unmodified daemon.
    Mutation NONE = new Mutation() {};

    /// Returns the settings that the state machine receives.
    default Settings settings(Settings original) {
        return original;
    }

    /// Modifies a step before it is executed.
    default Step after(NodeState before, Step step) {
        return step;
    }

    /// Returns the event that the state machine receives in place of the original.
    default Event before(NodeState node, Event event) {
        return event;
    }

    /// Returns the rule for acknowledging writes.
    default Acknowledgement rule(NodeState node) {
        return node.acknowledgement();
    }

    /// Whether writes of an ended session are rejected.
    default boolean fences() {
        return true;
    }

    /// Whether a primary may answer a read.
    default boolean mayRead(NodeState node, long nanos) {
        return node.mayRead(nanos);
    }

    /// Whether a primary drops the requests of a write channel that has been replaced.
    default boolean fencesWriters() {
        return true;
    }

    /// Whether a drain waits for writes in flight.
    default boolean drains() {
        return true;
    }

    /// Whether a full resync copies any data.
    default boolean copies() {
        return true;
    }

    /// Whether writes are first marked in the write-intent bitmap.
    default boolean marks() {
        return true;
    }

    /// Whether a sweep also clears the marks of regions that were written recently.
    default boolean clearsEveryMark() {
        return false;
    }

    /// Whether a member makes its checksums durable before it clears marks.
    default boolean syncsChecksums() {
        return true;
    }

    /// Whether a resync checks the blocks that it reads on the primary.
    default boolean checksResyncs() {
        return true;
    }

    /// Whether the arbiter compares the membership record before it replaces it for a node.
    default boolean comparesRecord(NodeState node) {
        return true;
    }

    /// Whether a file that is opened loses the cached pages whose write-back has failed.
    default boolean evictsPages() {
        return true;
    }

    /// Whether a starting node compares the size of its image with the one that it had.
    default boolean noticesTruncation() {
        return true;
    }

    /// Returns the identity by which a host tells its volume from an earlier one with the same name.
    default VolumeIdentity identity(VolumeIdentity original) {
        return original;
    }

    /// Whether local I/O has a time-out.
    default boolean timesOutLocalIo() {
        return true;
    }

    /// Whether a primary tests its secondary's disk before it reports the failure of its own.
    default boolean checksSuccessor() {
        return true;
    }

    /// Whether a member flushes its image before it commits a boundary.
    default boolean flushesBoundaries() {
        return true;
    }

    /// Whether a resync saves the blocks that it overwrites in the journal.
    default boolean journalsResyncs() {
        return true;
    }

    /// Whether a node clears the journal of an image that was replaced or damaged.
    default boolean voidsJournals() {
        return true;
    }

    /// Syncs a disk after a write with FUA, and returns whether the write succeeds.
    default boolean syncDurableWrite(Host host) {
        return host.drive.flush();
    }

    /// Whether a revert ends with a flush.
    default boolean flushesReverts() {
        return true;
    }

    /// Whether a primary keeps its clients away because of a revert.
    default boolean isReverting(NodeState node) {
        return node.isReverting();
    }

    /// Whether a stored record survives a crash that follows.
    default boolean syncsStores() {
        return true;
    }
}
