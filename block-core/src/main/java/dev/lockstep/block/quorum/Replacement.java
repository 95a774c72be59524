package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Polling;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Fill;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.IOException;

/// Replaces one child of a quorum that may be in use.
record Replacement(ChildIo io, Membership membership, QuorumReader reader, Progress progress) {
    void run(Voter old, ChildSource source, Preparation preparation) throws BlockException {
        String place = Voter.placeOf(source);
        if (io.ledger.all().stream().anyMatch(it -> !it.equals(old) && it.isCalled(place))) {
            throw io.invalid("%s is a child already; name another image".formatted(source.name()));
        }
        boolean isInPlace = old.isCalled(place);
        if (isInPlace) {
            if (!becomesIdle(old)) {
                throw io.invalid(
                        "%s has a request in flight that could undo a newer write; end it, or name another image"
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
        Voter next;
        try {
            preparation.run();
            next = membership.add(source, old);
        } catch (IOException e) {
            boolean _ = source.close();
            throw Participant.asBlockException(e);
        }
        try {
            // A child that cannot vote would only raise the number of votes that the copy needs.
            if (!old.isOnline() || (old.failure != null && old.isDispensable(io.ledger))) {
                retire(old, next);
            }
            fill(next);
            retire(old, next);
        } catch (BlockException e) {
            if (io.ledger.all().contains(old)) {
                membership.remove(next, false);
                boolean _ = source.close();
            }
            throw e;
        } finally {
            io.store.refresh();
        }
    }

    private void fill(Voter next) throws BlockException {
        long faults = next.faults.get();
        var policy = new Comparison.Policy(
                reader.usual.rewrites(), reader.usual.resyncs().or(next::equals), null);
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
            membership.followChildren();
        } while (fill.step());
        reader.repairAll(io.ledger.query(() -> next.missed.within(0, io.ledger.size())), policy, watched, _ -> {});
        long lacking = io.ledger.query(next.missed::count);
        if (lacking > 0) {
            throw new BlockException(
                    Kind.IO,
                    ("cannot fill %s: nothing decides among the other children in %d bytes. "
                                    + "Reconnect those that are offline, or run `lockstep quorum verify --repair --prefer CHILD`")
                            .formatted(next, lacking));
        }
    }

    private void retire(Voter old, Voter next) throws BlockException {
        if (io.ledger.all().contains(old)) {
            membership.remove(old, false);
            try {
                old.probe(io.settings.ioTimeout(), old.source::close);
            } catch (BlockException e) {
                old.report("failed to close: " + e.getMessage());
            }
            next.source.succeed(old.source);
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
