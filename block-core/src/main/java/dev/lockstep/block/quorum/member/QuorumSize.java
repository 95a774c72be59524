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
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// Resizes the children of a quorum. Thread-safe.
public final class QuorumSize {
    private static final String OFFLINE = "cannot resize while a child is offline; reconnect or replace it first";

    /// A drive that must write its zeroes completes this many within the time-out.
    private static final long ZERO_STEP_BYTES = 64 << 20;

    /// The children that durably have zeroes from the end of the disk up to an offset.
    private record Zeroed(List<Voter> children, long end) {
        static final Zeroed NONE = new Zeroed(List.of(), 0);
    }

    private final ChildIo io;
    private final Membership membership;

    /// Whether a growth may have added old data. A format that has grown ahead uses that range later, when the children
    /// may have been replaced.
    private volatile boolean hasKeptSurplus;

    /// The smallest child's size after the last [#makeRoom]. That surplus is not a growth for [#remeasure] to adopt.
    private volatile long roomBytes;

    /// The children that were offline during [#makeRoom], or have failed since, and so may have old data in the new
    /// range.
    private final Set<Voter> unzeroed = ConcurrentHashMap.newKeySet();

    /// The result of the last step of [#zeroAhead], until the size changes.
    private volatile Zeroed zeroed = Zeroed.NONE;

    public QuorumSize(ChildIo io, Membership membership) {
        this.io = io;
        this.membership = membership;
    }

    /// Enlarges the exports and the encrypted files for a larger disk. Nothing grows unless all children can.
    public void makeRoom(long bytes) throws BlockException {
        // An idle quorum may not have noticed that a child has failed.
        var _ = io.flush(io.ledger.working(), 0);
        List<Voter> working = io.ledger.working();
        if (!io.reachThreshold(working)) {
            throw io.invalid(OFFLINE);
        }
        roomBytes = Long.MAX_VALUE;
        for (Voter voter : working) {
            if (lacksRoom(voter, bytes) && growableExport(voter) == null) {
                checkEnlarged(voter, bytes);
            }
        }
        for (Voter voter : working) {
            if (requestGrowth(voter, bytes)) {
                checkEnlarged(voter, bytes);
            }
        }
        // Any other file grows with the disk, and has zeroes there.
        resizeAll(
                working.stream()
                        .filter(it ->
                                it.source.encryptedFile() != null && it.gate().size() < bytes)
                        .toList(),
                bytes,
                io.ledger.size());
        unzeroed.clear();
        io.ledger.voters().stream().filter(it -> !working.contains(it)).forEach(unzeroed::add);
        roomBytes = Math.max(
                bytes, working.stream().mapToLong(it -> it.gate().size()).min().orElseThrow());
    }

    /// Whether a child's device or export is too small. A format with tables does not need the space yet.
    private static boolean lacksRoom(Voter voter, long bytes) {
        boolean hasTables = voter.source.hasFormat() && voter.source.encryptedFile() == null;
        return isFixed(voter) && !hasTables && voter.gate().size() < bytes;
    }

    private static Resizable.@Nullable Export growableExport(Voter voter) {
        boolean isWhole = !voter.source.isWindow();
        return isWhole && voter.source.remote() instanceof Resizable.Export export && export.canGrow() ? export : null;
    }

    /// Asks the server of a child that is too small to enlarge it, and returns false if there is no such server.
    private static boolean requestGrowth(Voter voter, long bytes) throws BlockException {
        Resizable.Export export = growableExport(voter);
        if (export == null || !lacksRoom(voter, bytes)) {
            return false;
        }
        export.growBy(bytes - voter.gate().size());
        return true;
    }

    /// Measures a device or an export again, and fails if it is still too small.
    private void checkEnlarged(Voter voter, long bytes) throws BlockException {
        if (voter.isRemote()) {
            membership.reopen(voter);
        }
        Gate gate = voter.gate();
        if (gate.remeasure() < bytes) {
            String remedy = voter.isRemote() ? ", or serve it with `lockstep nbd --resize`" : "";
            throw io.invalid(
                    "the child %s cannot grow by itself. Enlarge it by at least %d bytes%s, and repeat the command"
                            .formatted(voter, bytes - gate.size(), remedy));
        }
    }

    /// Grows a child that has returned too short. An export shows its new size only when it is reconnected, so it
    /// fails.
    static void catchUp(Voter voter, long bytes) throws BlockException {
        if (requestGrowth(voter, bytes)) {
            throw new BlockException(BlockException.Kind.GONE, voter + " has been enlarged, and is being reconnected");
        }
        voter.gate().grow(bytes);
    }

    /// Zeroes a part of the range that the disk is about to gain, on the children that already have it. The last step
    /// flushes them, so that no crash leaves old data within the disk.
    ///
    /// @return the offset of the next step
    public long zeroAhead(long offset, long bytes) throws BlockException {
        List<Voter> larger = io.ledger.voters().stream()
                .filter(it -> !unzeroed.contains(it) && it.gate().size() > offset)
                .toList();
        long end = larger.isEmpty() ? bytes : Math.min(bytes, offset + ZERO_STEP_BYTES);
        try (var _ = io.locks.exclusive(offset, end - offset)) {
            if (io.ledger.size() > offset) {
                throw io.invalid("the disk has grown meanwhile; repeat the command");
            }
            Ballot<Voter> ballot = io.hold(
                    larger,
                    0,
                    Operation.WRITE,
                    offset,
                    end - offset,
                    (_, voter) ->
                            voter.gate().zero(offset, Math.min(end, voter.gate().size()) - offset, WriteFlag.UNMAP));
            List<Voter> done = end < bytes
                    ? ballot.succeeded()
                    : io.flush(ballot.succeeded(), 0).succeeded();
            larger.stream()
                    .filter(it -> !done.contains(it) || it.hasReconnected())
                    .forEach(unzeroed::add);
            if (end == bytes) {
                zeroed = new Zeroed(
                        io.ledger.all().stream()
                                .filter(it -> !unzeroed.contains(it))
                                .toList(),
                        end);
            }
        }
        return end;
    }

    /// Adopts the size of children that have all grown, as extended block devices have.
    public long remeasure() {
        long size = io.ledger.size();
        try (RangeLock.@Nullable Hold hold = io.locks.tryExclusive(size, Long.MAX_VALUE - size)) {
            if (hold != null) {
                long smallest = io.ledger.all().stream()
                        .mapToLong(it -> it.isOnline() ? it.gate().remeasure() : 0)
                        .min()
                        .orElseThrow();
                if (smallest > Math.max(io.ledger.size(), roomBytes)) {
                    setSize(smallest, false);
                }
            }
        }
        return io.ledger.size();
    }

    public boolean growsWithStaleData() {
        return hasKeptSurplus
                || io.ledger.all().stream().anyMatch(it -> it.gate().growsWithStaleData());
    }

    /// Whether a child is a block device or an export. It may be larger than the disk, and its surplus has any content.
    static boolean isFixed(Voter voter) {
        Abortable remote = voter.source.remote();
        return voter.gate().growsWithStaleData() || (remote != null && !(remote instanceof Resizable));
    }

    /// @param isZeroed whether the devices and exports have zeroes in an added range, as the files do
    private void setSize(long bytes, boolean isZeroed) {
        long before = io.ledger.size();
        zeroed = Zeroed.NONE;
        io.ledger.setSize(bytes);
        if (!isZeroed && io.ledger.voters().stream().anyMatch(QuorumSize::isFixed)) {
            hasKeptSurplus = growsWithStaleData();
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
            List<Voter> online = io.ledger.all().stream()
                    .filter(it -> it.isOnline() && (bytes < before || !unzeroed.contains(it)))
                    .toList();
            unzeroed.clear();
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
            boolean isZeroed = zeroed.end >= bytes && zeroed.children.containsAll(online);
            io.ledger.mark(bytes < before ? () -> setSize(bytes, false) : () -> grown(online, bytes, isZeroed));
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
            // The zeroes over old data are a write, which a crash can interrupt and a drive can lose.
            List<Voter> overwritten = io.ledger.voters().stream()
                    .filter(it -> isFixed(it) || it.gate().size() > before)
                    .toList();
            if (!overwritten.isEmpty()) {
                io.store.intend(before, bytes - before);
            }
            long losses = io.ledger.flushes.losses();
            Ballot<Voter> ballot = io.hold(
                    io.ledger.all(), io.settings.threshold(), Operation.WRITE, before, bytes - before, (_, voter) -> {
                        Gate gate = voter.gate();
                        long oldDataEnd = gate.growsWithStaleData() ? bytes : Math.min(gate.size(), bytes);
                        gate.grow(bytes);
                        if (oldDataEnd > before) {
                            gate.zero(before, oldDataEnd - before, WriteFlag.UNMAP);
                        }
                    });
            List<Voter> grown = ballot.succeeded();
            grown.forEach(it -> it.length = it.gate().size());
            if (!io.reachThreshold(grown) || grown.stream().noneMatch(Voter::counts)) {
                throw io.failure(ballot);
            }
            io.ledger.update(() -> {
                grown(grown, bytes, true);
                overwritten.stream()
                        .filter(grown::contains)
                        .forEach(it -> io.ledger.flushes.addGrowth(it, before, losses));
            });
        }
    }

    private void grown(List<Voter> children, long bytes, boolean isZeroed) {
        RangeSet added = RangeSet.of(io.ledger.size(), bytes);
        setSize(bytes, isZeroed);
        io.ledger.voters().stream().filter(it -> !children.contains(it)).forEach(it -> io.ledger.miss(it, added));
    }
}
