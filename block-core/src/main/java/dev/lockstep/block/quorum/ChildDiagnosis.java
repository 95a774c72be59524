package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.member.Admission;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Voter;
import dev.lockstep.block.text.ShellWords;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Derives the status of a child, with advice for the operator.
final class ChildDiagnosis {
    private static final String REPAIR = "run `lockstep quorum verify --repair`";

    private ChildDiagnosis() {}

    /// Advises overwriting a rejected child only if other children confirm each other, and reach the threshold.
    private static String adviseOnForeign(ChildIo io, Voter voter, @Nullable Admission rule) {
        String name = ShellWords.quoted(voter);
        String keep = "stop the server and run `lockstep quorum verify --repair --prefer %s`".formatted(name);
        if (rule == Admission.SECOND_WRITER) {
            return "Stop this server";
        } else if (rule == Admission.DIVERGED) {
            return "Restart the server with all children";
        } else if (!io.ledger
                .heldOnlyBy(voter, RangeSet.of(0, io.ledger.size()))
                .isEmpty()) {
            return "Check its name. The recorded child has writes that the others lack; if this is that child, " + keep;
        }
        long members = io.ledger.working().stream()
                .filter(it -> it.missed.isEmpty() && it.damaged.isEmpty())
                .count();
        boolean isOutvoted = members >= Math.max(2, io.settings.threshold());
        boolean mayBeRight = (!isOutvoted
                        || (rule == Admission.FOREIGN && voter.gate().size() != io.ledger.size()))
                && Objects.requireNonNullElse(voter.excused, voter.missed).isEmpty();
        return "Check its name. "
                + (mayBeRight ? "If it has the data to keep, %s before a client writes. ".formatted(keep) : "")
                + (isOutvoted
                                ? "To overwrite it, run `lockstep quorum replace --force %1$s %1$s`"
                                : "To restore the redundancy and keep that image, run `lockstep quorum replace %s NEW`")
                        .formatted(name);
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

    /// The caller holds the ledger's lock.
    static ChildStatus of(ChildIo io, Voter voter, @Nullable Admission rule) {
        long outdated = voter.missed.count();
        long damaged = outdated + voter.damaged.without(voter.missed).count();
        BlockException offline = voter.offline;
        BlockException failure = Stream.of(offline, voter.failure, voter.disconnection())
                .filter(Objects::nonNull)
                .findFirst()
                .orElse(null);
        boolean isBlocked = offline != null && offline.kind() == BlockException.Kind.UNSUPPORTED;
        String replace = ", or run `lockstep quorum replace %s NEW`".formatted(ShellWords.quoted(voter));
        String remedy = (isBlocked ? "Remove that obstacle" : "Repair its storage") + replace;
        Voter replaced = voter.replaces;
        State state = offline == null ? State.FAILED : State.OFFLINE;
        String problem = null;
        if (offline != null && voter.isForeign) {
            problem = "this quorum child is not used or written: %s. %s"
                    .formatted(offline.getMessage(), adviseOnForeign(io, voter, rule));
        } else if (voter.isDisplaced && offline == null) {
            problem = "the file of this quorum child has been deleted, moved or replaced. Put it back" + replace;
        } else if (failure != null) {
            problem = "this quorum child %s: %s. %s"
                    .formatted(offline == null ? "has failed" : "is offline", failure.getMessage(), remedy);
        } else if (io.isRedundant() && io.rejectsWrites(voter)) {
            problem = "this quorum child is read-only. " + remedy;
        } else if (voter.isWriteOnly()) {
            state = State.WRITE_ONLY;
        } else if (voter.hasReconnected()) {
            state = State.RECONCILING;
            problem = "this quorum child has reconnected, and is being checked";
        } else if (replaced != null) {
            state = State.OUTDATED;
            problem = "this quorum child is being filled to replace %s; %d bytes remain".formatted(replaced, outdated);
        } else if (voter.isJoining) {
            state = State.OUTDATED;
            problem = "this quorum child is being added; %d bytes remain".formatted(outdated);
        } else if (outdated > 0) {
            state = State.OUTDATED;
            problem = "%d bytes of this quorum child %s; %s%s"
                            .formatted(
                                    outdated,
                                    voter.excused != null
                                            ? "are unverified, because it was copied, renamed or modified"
                                            : "are outdated",
                                    io.settings.writes() ? "if the resync does not reduce them, " : "",
                                    REPAIR)
                    + (io.ledger.missedBy(_ -> true, voter.missed).isEmpty()
                            ? ""
                            : ". No child is up to date in some of them, so add `--prefer CHILD` to keep that child's data");
        } else if (damaged > 0) {
            state = State.DAMAGED;
            problem = io.ledger.lackedBy(_ -> true, voter.damaged).isEmpty()
                    ? "%d bytes of this quorum child are damaged; repair or replace it".formatted(damaged)
                    : ("%d bytes of this quorum child are in doubt, and no other child is known to have them. Keep all children, "
                                    + "and %s; if no majority decides, add `--prefer CHILD`")
                            .formatted(damaged, REPAIR);
        } else if (voter.unsettledBytes > 0) {
            state = State.DAMAGED;
            damaged = voter.unsettledBytes;
            problem =
                    ("%d bytes of this quorum child differ from another in regions that were being written at a crash. "
                                    + "Open the quorum for writing, or %s on the stopped quorum")
                            .formatted(damaged, REPAIR);
        } else {
            state = io.ledger.nextUnsettled(0).first() < io.ledger.size() ? State.RECONCILING : State.IN_SYNC;
        }
        boolean isCompared = state == State.OUTDATED && voter.excused != null && voter.excused.isEmpty();
        boolean wasWrong = voter.faults.get() > 0 || voter.repairedBytes.get() > 0;
        return new ChildStatus(
                new QuorumChild(voter.child().node(), voter.gate()),
                voter.source.name(),
                state,
                replaced == null ? null : replaced.toString(),
                voter.isMember(),
                rule == null ? null : rule.toString(),
                voter.faults.get(),
                damaged,
                outdated,
                voter.repairedBytes.get(),
                isCompared && !wasWrong,
                problem == null ? null : problem + warnings(io, voter));
    }
}
