package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;

/// Replaces one child of a quorum that may be in use.
record Replacement(ChildIo io, Membership membership, QuorumReader reader, Progress progress) {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);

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
        Progress watched = (done, total) -> {
            if (next.faults.get() > faults) {
                BlockException failure = next.failure;
                String cause = failure == null ? "it has failed a request; see the log" : failure.getMessage();
                throw new BlockException(Kind.IO, "cannot fill %s: %s".formatted(next, cause), failure);
            }
            progress.update(done, total);
        };
        reader.repairAll(RangeSet.of(0, io.ledger.size()), policy, watched, _ -> {});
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
        long deadline = System.nanoTime() + io.settings.ioTimeout().toNanos();
        do {
            try (var _ = io.lockAll()) {
                if (!voter.isHung()) {
                    return true;
                }
            }
            LockSupport.parkNanos(POLL_INTERVAL.toNanos());
        } while (System.nanoTime() - deadline < 0);
        return false;
    }
}
