package dev.lockstep.colo.machine;

import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;

/// What one side stores: everything that a restart needs, and nothing more.
///
/// `open` says that requests may have been in flight: it is stored before the first write of a run
/// and cleared only by a clean stop, after both disks were flushed. `volatileBuffers` says that the
/// secondary's buffers lived in memory, so that a restart has lost the checkpoint with them.
///
/// @hidden
public record DurableRecord(Standing standing, Identity identity, boolean open, boolean volatileBuffers) {

    /// The same record with another standing.
    public DurableRecord as(Standing other) {
        return new DurableRecord(other, identity, open, volatileBuffers);
    }

    /// The same record of another history or checkpoint.
    public DurableRecord of(Identity other) {
        return new DurableRecord(standing, other, open, volatileBuffers);
    }

    /// The same record at another checkpoint.
    public DurableRecord at(long epoch) {
        return of(identity.at(epoch));
    }

    /// The same record, while requests may be in flight.
    public DurableRecord opened() {
        return new DurableRecord(standing, identity, true, volatileBuffers);
    }

    /// The same record, after a clean stop.
    public DurableRecord closed() {
        return new DurableRecord(standing, identity, false, volatileBuffers);
    }

    /// The same record with buffers that a restart finds, or does not.
    public DurableRecord with(boolean otherVolatileBuffers) {
        return new DurableRecord(standing, identity, open, otherVolatileBuffers);
    }

    /// What a start makes of this record. One that was left open has its checkpoint if its buffers are
    /// there. One that was closed needs none: its disk is the checkpoint.
    ///
    /// @param durable whether the buffers of this start outlive it
    public DurableRecord found(boolean withBuffers, boolean durable) {
        return with(open ? volatileBuffers || !withBuffers : !durable);
    }

    /// Whether the other side may hold this history too, and lead from it.
    boolean isShared() {
        return switch (standing) {
            case PAIRED, CHECKPOINTING, FOLLOWING -> true;
            case ALONE, FAILING_OVER, PROMOTED, STALE, INCONSISTENT -> false;
        };
    }

    /// The buffers that belong to this record: those named after its checkpoint. A failover and a full
    /// sync begin a generation, and keep the buffers of the last state before it.
    ///
    /// @param name the generation and the epoch that a set of buffers is named after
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
                .filter(set -> identity.ancestors().contains(name.apply(set).generation()))
                .max(Comparator.comparingLong(set -> name.apply(set).epoch()));
    }

    /// The role in which this was stored.
    public Role role() {
        return standing.role();
    }

    /// The checkpoint that this side last took part in.
    public long epoch() {
        return identity.epoch();
    }
}
