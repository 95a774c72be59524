package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.quorum.ChildStatus.State;

/// Derives the status of a child, with advice for the operator.
final class ChildDiagnosis {
    private static final String REPAIR = "run `lockstep quorum verify --repair`";

    private ChildDiagnosis() {}

    static String quoted(String name) {
        return name.matches("[\\w/:,.=+-]+") ? name : "'" + name.replace("'", "'\\''") + "'";
    }

    private static String adviseOnForeign(Ledger ledger, Voter voter) {
        String name = quoted(voter.toString());
        String keep = "stop the server and run `lockstep quorum verify --repair --prefer %s`".formatted(name);
        if (ledger.isSoleHolder(voter)) {
            return "The recorded child has writes that the others lack; if this is that child, " + keep;
        }
        if (voter.isExtended && voter.missed.isEmpty()) {
            return "To adopt that size, and its data where no majority decides, %s before a client writes. To overwrite it, run `lockstep quorum replace --force %2$s %2$s`"
                    .formatted(keep, name);
        }
        return ledger.voters().stream().allMatch(it -> it.isForeign)
                ? "If it has the data to keep, " + keep
                : "To overwrite it, run `lockstep quorum replace --force %1$s %1$s`".formatted(name);
    }

    /// Whether some child is current in each range that one has missed.
    private static boolean hasSources(Ledger ledger, Voter voter) {
        if (ledger.voters().stream().anyMatch(it -> it.missed.isEmpty())) {
            return true;
        }
        RangeSet missedByAll = voter.missed;
        for (Voter other : ledger.voters()) {
            missedByAll = missedByAll.without(missedByAll.without(other.missed));
        }
        return missedByAll.isEmpty();
    }

    /// Returns a sentence for each exception to the guarantees that a child's problem causes.
    private static String warnings(ChildIo io, Voter voter) {
        String text = "";
        if (voter.mayBeAhead) {
            text += ". The disk may show old data, because only this child's state would record newer writes";
        }
        if (voter.isOverdue() && voter.export() != null) {
            text += ". Its server may still execute old writes, so restart it before you restart the quorum's server";
        }
        if (!voter.isWriteOnly()
                && !voter.missed.isEmpty()
                && io.settings.writes()
                && io.store.copies().isEmpty()) {
            text += ". Keep the server running until this child is in sync: no state file records the missed writes";
        }
        return text;
    }

    /// The caller holds the lock of the [Ledger].
    static ChildStatus of(ChildIo io, Voter voter) {
        long outdated = voter.missed.count();
        long damaged = outdated + voter.damaged.without(voter.missed).count();
        BlockException offline = voter.offline;
        BlockException failure = offline == null ? voter.failure : offline;
        String remedy = "Repair its storage%s, or run `lockstep quorum replace`"
                .formatted(io.settings.resyncs() ? "" : " and " + REPAIR);
        State state = State.FAILED;
        String problem = null;
        if (offline != null && voter.isForeign) {
            state = State.OFFLINE;
            problem = "this quorum child is not used or written: %s. Check its name. %s"
                    .formatted(offline.getMessage(), adviseOnForeign(io.ledger, voter));
        } else if (offline != null && !voter.isAttached && voter.candidate != null) {
            state = State.OFFLINE;
            problem = "this quorum child is not used until all of it is known to be blank or a copy; %s"
                    .formatted(io.settings.writes() ? "it is being read" : REPAIR);
        } else if (voter.isDisplaced && offline == null) {
            problem =
                    "the file of this quorum child has been deleted, moved or replaced. Put it back, or run `lockstep quorum replace`";
        } else if (failure != null) {
            state = offline == null ? State.FAILED : State.OFFLINE;
            problem = "this quorum child %s: %s. %s"
                    .formatted(offline == null ? "has failed" : "is offline", failure.getMessage(), remedy);
        } else if (io.settings.writes()
                && io.isRedundant()
                && voter.child().gate().capabilities().readOnly()) {
            problem = "this quorum child is read-only. " + remedy;
        } else if (io.settings.writes() && voter.isDoubtful()) {
            state = outdated > 0 ? State.OUTDATED : State.DAMAGED;
            problem =
                    "this quorum child differs from the others, so writes may skip it or wait until all of it has been compared. Check its name, and keep the server running";
        } else if (outdated > 0) {
            state = State.OUTDATED;
            problem = "%d bytes of this quorum child %s; %s%s"
                            .formatted(
                                    outdated,
                                    voter.isChanged
                                            ? "are unverified, because it was exchanged or modified"
                                            : "are outdated",
                                    io.settings.resyncs() ? "if the resync does not reduce them, " : "",
                                    REPAIR)
                    + (hasSources(io.ledger, voter)
                            ? ""
                            : ". No child is up to date in some of them, so add `--prefer CHILD` to keep that child's data");
        } else if (damaged > 0) {
            state = State.DAMAGED;
            problem = "%d bytes of this quorum child are damaged; repair or replace it".formatted(damaged);
        } else if (voter.unsettledBytes > 0) {
            state = State.DAMAGED;
            damaged = voter.unsettledBytes;
            problem =
                    ("%d bytes of this quorum child differ from another in regions that were being written at a crash. "
                                    + "Open the quorum for writing, or %s on the stopped quorum")
                            .formatted(damaged, REPAIR);
        } else {
            state = io.ledger.nextUnsettled(0).first() < io.ledger.size() || !voter.unproven.isEmpty()
                    ? State.RECONCILING
                    : State.IN_SYNC;
        }
        return new ChildStatus(
                voter.child(),
                voter.source.name(),
                state,
                voter.faults.get(),
                damaged,
                outdated,
                voter.repairedBytes.get(),
                problem == null ? null : problem + warnings(io, voter));
    }
}
