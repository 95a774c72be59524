package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Polling;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.member.Reshaping;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Fill;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// Replaces or adds one child of a quorum that may be in use. The state records the new child, so after an interruption
/// the resync fills it, and the upkeep completes the replacement.
record Replacement(ChildIo io, Membership membership, Repairer repairer) {
    /// Adds the new child.
    Voter begin(Voter old, ChildSource source, Preparation preparation) throws BlockException {
        String place = Voter.placeOf(source);
        if (io.ledger.all().stream().anyMatch(it -> !it.equals(old) && it.isCalled(place))) {
            throw io.invalid("%s is a child already; name another image".formatted(source.name()));
        }
        if (old.isCalled(place)) {
            vacate(old);
        }
        return prepare(source, preparation, () -> membership.add(source, old));
    }

    /// Adds a new child that is to become a further member.
    ///
    /// @param wanted the threshold from then on; null for the default
    Voter beginAddition(ChildSource source, @Nullable Integer wanted, Preparation preparation) throws BlockException {
        Reshaping reshaping = new Reshaping(io, membership);
        int threshold = reshaping.thresholdAfterAdding(wanted);
        return prepare(source, preparation, () -> reshaping.attach(source, threshold));
    }

    private static Voter prepare(ChildSource source, Preparation preparation, IoCall<Voter, BlockException> add)
            throws BlockException {
        try {
            preparation.run();
            return add.run();
        } catch (IOException e) {
            boolean _ = source.close();
            throw Participant.asBlockException(e);
        }
    }

    /// Closes a child whose image is about to be overwritten.
    private void vacate(Voter old) throws BlockException {
        if (!becomesIdle(old)) {
            throw io.invalid("%s has a request in flight that could undo a newer write; end it, or name another image"
                    .formatted(old));
        }
        if (!old.isDispensable(io.ledger) && membership.uniqueRanges(old).isEmpty()) {
            throw io.invalid(
                    ("%s may have the only good copy, because the other children are offline, failed or damaged. "
                                    + "Repair those first, or name another image")
                            .formatted(old));
        }
        membership.remove(old, true);
        boolean _ = old.source.close();
    }

    /// Fills the new child, and swaps it in. A failure removes it, unless it is a member by then, or the cause is that
    /// the process stops.
    void finish(Voter next, Progress progress) throws BlockException {
        try {
            swapIfDue(next);
            fill(next, progress);
            io.checksums.updateStaleCopies();
            swap(next);
        } catch (BlockException e) {
            if (!next.isMember() && e.kind() != Kind.GONE) {
                membership.remove(next, false);
                boolean _ = next.source.close();
            }
            throw e;
        } finally {
            io.store.refresh();
        }
    }

    /// Swaps a new child in once it has been filled, or the old one is of no use. The threshold may need it then.
    void swapIfDue(Voter next) throws BlockException {
        Voter old = next.replaces;
        if (next.isMember() || !next.isWorking()) {
            return;
        }
        boolean isUseless = old != null && (!old.isOnline() || (old.failure != null && old.isDispensable(io.ledger)));
        if (isUseless || io.ledger.query(next.missed::isEmpty)) {
            swap(next);
        }
    }

    private void fill(Voter next, Progress progress) throws BlockException {
        long faults = next.faults.get();
        Progress watched = (_, total) -> {
            if (next.faults.get() > faults) {
                BlockException failure = next.failure;
                String cause = failure == null ? "it has failed a request; see the log" : failure.getMessage();
                throw new BlockException(Kind.IO, "cannot fill %s: %s".formatted(next, cause), failure);
            }
            progress.update(total - io.ledger.query(next.missed::count), total);
        };
        Fill fill = new Fill(io, next);
        do {
            watched.update(0, io.ledger.size());
            boolean _ = membership.followChildren();
        } while (fill.step());
        RangeSet rest = io.ledger.query(() -> next.missed.within(0, io.ledger.size()));
        repairer.repairAll(rest, repairer.usual, watched, _ -> {});
        long lacking = io.ledger.query(next.missed::count);
        if (lacking > 0) {
            throw new BlockException(
                    Kind.IO,
                    ("cannot fill %s: nothing decides among the other children in %d bytes. "
                                    + "Reconnect those that are offline, or run `lockstep quorum verify --repair --prefer CHILD`")
                            .formatted(next, lacking));
        }
    }

    private void swap(Voter next) throws BlockException {
        Voter old = next.replaces;
        if (old != null) {
            membership.swap(old, next);
            close(old);
            next.source.succeed(old.source);
        } else if (next.isJoining) {
            new Reshaping(io, membership).promote(next);
        }
    }

    /// Removes a member with a new threshold, or cancels the addition of a child that is not yet one.
    ///
    /// @param wanted null for the default
    void remove(Voter child, @Nullable Integer wanted) throws BlockException {
        if (child.isMember()) {
            new Reshaping(io, membership).detach(child, wanted);
        } else if (wanted == null || wanted == io.settings.threshold()) {
            membership.remove(child, false);
        } else {
            throw io.invalid(
                    "%s is not yet a member, so its removal keeps the threshold; omit --threshold".formatted(child));
        }
        close(child);
    }

    private void close(Voter removed) {
        try {
            removed.probe(io.settings.ioTimeout(), removed.source::close);
        } catch (BlockException e) {
            removed.report("failed to close: " + e.getMessage());
        }
    }

    /// Waits up to the I/O time-out for a child's calls to end. A call in flight need not be hung.
    private boolean becomesIdle(Voter voter) {
        return Polling.until(io.settings.ioTimeout(), () -> {
            try (var _ = io.lockAll()) {
                return !voter.isHung();
            }
        });
    }
}
