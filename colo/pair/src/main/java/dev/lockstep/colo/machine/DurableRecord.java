package dev.lockstep.colo.machine;

import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;

/// The metadata that a node keeps in its state file for a restart.
///
/// @param open whether requests may have been in flight. It is set before the first write of a run, and
///     cleared only by a clean shutdown, after both disks were flushed
/// @param volatileBuffers whether a restart loses the secondary's buffers, and the checkpoint with them
public record DurableRecord(Standing standing, Identity identity, boolean open, boolean volatileBuffers) {

    /// Returns this record with another standing.
    public DurableRecord as(Standing other) {
        return new DurableRecord(other, identity, open, volatileBuffers);
    }

    /// Returns this record with another identity.
    public DurableRecord of(Identity other) {
        return new DurableRecord(standing, other, open, volatileBuffers);
    }

    /// Returns this record with another epoch.
    public DurableRecord at(long epoch) {
        return of(identity.at(epoch));
    }

    /// Returns this record marked as open: requests may be in flight.
    public DurableRecord opened() {
        return new DurableRecord(standing, identity, true, volatileBuffers);
    }

    /// Returns this record marked as cleanly shut down.
    public DurableRecord closed() {
        return new DurableRecord(standing, identity, false, volatileBuffers);
    }

    /// Returns this record with another value of `volatileBuffers`.
    public DurableRecord withVolatileBuffers(boolean otherVolatileBuffers) {
        return new DurableRecord(standing, identity, open, otherVolatileBuffers);
    }

    /// Returns this record for a node that finds no checkpoint after a restart.
    public DurableRecord withoutCheckpoint() {
        return withVolatileBuffers(true);
    }

    /// Returns this record as it applies at start-up. An open record keeps its checkpoint only if its
    /// buffers exist. A closed one needs no buffers, because its disk is the checkpoint.
    ///
    /// @param withBuffers whether the record's buffers were found
    /// @param durable whether this process's buffers survive a restart
    public DurableRecord found(boolean withBuffers, boolean durable) {
        return withVolatileBuffers(open ? volatileBuffers || !withBuffers : !durable);
    }

    /// Whether the peer may hold this history too, and could be promoted from it.
    public boolean isShared() {
        return switch (standing) {
            case PAIRED, CHECKPOINTING, FOLLOWING -> true;
            case ALONE, FAILING_OVER, PROMOTED, STALE, INCONSISTENT -> false;
        };
    }

    /// Returns the buffers that are named after this record's checkpoint. A failover and a full resync
    /// begin a new generation, and keep the buffers of the last state before it.
    ///
    /// @param name returns the generation and the epoch that a set of buffers is named after
    public <T> Optional<T> buffersAmong(List<T> sets, Function<T, Identity> name) {
        Optional<T> same = sets.stream()
                .filter(set -> name.apply(set).generation().equals(identity.generation()))
                .filter(set -> name.apply(set).epoch() == epoch())
                .findFirst();
        if (standing != Standing.FAILING_OVER && standing != Standing.INCONSISTENT) {
            return same;
        }
        return sets.stream()
                .filter(set -> same.isEmpty() && name.apply(set).epoch() <= epoch())
                // Many interrupted resyncs push the generation of the buffers out of the ancestors.
                .filter(set -> identity.ancestors().size() == Identity.ANCESTORS_MAX
                        || identity.ancestors().contains(name.apply(set).generation()))
                .max(Comparator.comparingLong(set -> name.apply(set).epoch()));
    }

    /// Returns the role in which the record was stored.
    public Role role() {
        return standing.role();
    }

    /// Returns the number of the node's last checkpoint.
    public long epoch() {
        return identity.epoch();
    }
}
