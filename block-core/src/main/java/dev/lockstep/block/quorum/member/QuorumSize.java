package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Voter;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/// Resizes the children of a quorum. Thread-safe.
///
/// @param hasKeptSurplus whether a growth may have added old data. A format that has grown ahead uses that range
///     later, when the children may have been replaced.
public record QuorumSize(ChildIo io, AtomicBoolean hasKeptSurplus) {
    private static final String OFFLINE = "cannot resize while a child is offline; reconnect or replace it first";

    /// Adopts the size of children that have all grown, as extended block devices have.
    public long remeasure() {
        long size = io.ledger.size();
        try (RangeLock.@Nullable Hold hold = io.locks.tryExclusive(size, Long.MAX_VALUE - size)) {
            if (hold != null) {
                long smallest = io.ledger.all().stream()
                        .mapToLong(it -> it.isOnline() ? it.gate().remeasure() : 0)
                        .min()
                        .orElseThrow();
                if (smallest > io.ledger.size()) {
                    setSize(smallest);
                }
            }
        }
        return io.ledger.size();
    }

    public boolean growsWithStaleData() {
        return hasKeptSurplus.get()
                || io.ledger.all().stream().anyMatch(it -> it.gate().growsWithStaleData());
    }

    /// Whether a child is a block device or an export. It may be larger than the disk, and its surplus has any content.
    static boolean isFixed(Voter voter) {
        Abortable remote = voter.source.remote();
        return voter.gate().growsWithStaleData() || (remote != null && !(remote instanceof Resizable));
    }

    private void setSize(long bytes) {
        long before = io.ledger.size();
        io.ledger.setSize(bytes);
        if (io.ledger.voters().stream().anyMatch(QuorumSize::isFixed)) {
            io.ledger.unsettle(RangeSet.of(before, bytes));
            io.onFault.run();
        } else if (bytes > before) {
            io.checksums.recordGrowth(StateRecord.starts(io.store.last().sequence()), before, bytes);
        }
    }

    /// Resizes for the operator. A child that is online must succeed, and only growth can be made up for later.
    public void resize(long bytes) throws BlockException {
        try (var _ = io.lockAll()) {
            long before = io.ledger.size();
            List<Voter> online =
                    io.ledger.all().stream().filter(Voter::isOnline).toList();
            if (bytes < before) {
                checkShrinkable();
            } else if (!io.reachThreshold(online)) {
                throw io.invalid(OFFLINE);
            }
            List<Voter> affected = online.stream()
                    .filter(it -> it.gate().size() != bytes)
                    .filter(it -> bytes < before || !isFixed(it) || it.gate().size() < bytes)
                    .toList();
            // Fails for a child that cannot have the size, before any data is cut off.
            resizeAll(affected, Math.max(before, bytes), before);
            online.forEach(it -> it.length = isFixed(it) ? it.gate().size() : bytes);
            io.ledger.mark(bytes < before ? () -> setSize(bytes) : () -> grown(online, bytes));
            io.store.storeMarks();
            if (bytes < before) {
                resizeAll(online, bytes, bytes);
            }
        }
    }

    /// Fails if a child would reject a shrink, also within a nested quorum. Changes nothing.
    public void checkShrinkable() throws BlockException {
        for (Voter voter : io.ledger.all()) {
            if (!voter.isOnline()) {
                throw io.invalid(OFFLINE);
            }
            voter.source.checkShrinkable();
            if (!(voter.gate().device() instanceof Resizable device) || device.hasSizeLimit()) {
                throw new BlockException(
                        BlockException.Kind.UNSUPPORTED,
                        "%s: cannot shrink, because the size of %s is fixed; replace that child with a file first"
                                .formatted(io.description(), voter));
            }
        }
    }

    private void resizeAll(List<Voter> children, long bytes, long fallbackBytes) throws BlockException {
        Duration timeout = io.settings.ioTimeout();
        Ballot<Voter> ballot =
                Ballot.hold(children, 1, timeout, (_, voter) -> voter.gate().resize(bytes));
        if (ballot.succeeded().size() < children.size()) {
            var _ = Ballot.hold(
                    ballot.succeeded(), 1, timeout, (_, voter) -> voter.gate().resize(fallbackBytes));
            io.onFault.run();
            throw io.failure(ballot);
        }
    }

    /// Grows for an image format. As with a write, the threshold must succeed, and the next flush stores the size.
    public void grow(long bytes) throws BlockException {
        long least = io.ledger.size();
        try (var _ = io.locks.exclusive(least, Long.MAX_VALUE - least)) {
            long before = io.ledger.size();
            if (bytes <= before) {
                return;
            }
            hasKeptSurplus.set(growsWithStaleData());
            Ballot<Voter> ballot = io.hold(
                    io.ledger.all(), io.settings.threshold(), Operation.WRITE, before, bytes - before, (_, voter) -> {
                        Gate gate = voter.gate();
                        if (gate.size() > before && !gate.growsWithStaleData()) {
                            gate.zero(before, Math.min(gate.size(), bytes) - before, WriteFlag.UNMAP);
                        }
                        gate.grow(bytes);
                    });
            List<Voter> grown = ballot.succeeded();
            grown.forEach(it -> it.length = it.gate().size());
            if (!io.reachThreshold(grown) || grown.stream().noneMatch(Voter::counts)) {
                throw io.failure(ballot);
            }
            io.ledger.update(() -> grown(grown, bytes));
        }
    }

    private void grown(List<Voter> children, long bytes) {
        RangeSet added = RangeSet.of(io.ledger.size(), bytes);
        setSize(bytes);
        io.ledger.voters().stream().filter(it -> !children.contains(it)).forEach(it -> io.ledger.miss(it, added));
    }
}
