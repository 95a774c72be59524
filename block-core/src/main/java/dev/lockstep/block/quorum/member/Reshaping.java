package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.Roster;
import dev.lockstep.block.quorum.state.Roster.Shape;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Changes the number of members by one, together with the threshold. The caller has the turn of a replacement.
///
/// One record has both changes, and the former members must store it before either applies, as in Raft. Two majorities
/// overlap if their members differ by one, so a crash leaves no two disjoint sets that can serve. Afterwards, each set
/// that reaches the former threshold has a file with that record.
public record Reshaping(ChildIo io, Membership membership) {
    private Shape shape() {
        return new Shape(io.settings.threshold(), io.ledger.members().size());
    }

    /// Returns the threshold with one more member, or fails if the quorum could not continue with it.
    ///
    /// @param wanted null for the default
    public int thresholdAfterAdding(@Nullable Integer wanted) throws BlockException {
        Shape usual = shape().grown();
        Shape next = wanted == null ? usual : new Shape(wanted, usual.members());
        check(next, workingMembers().count() + 1);
        checkInformed(next, null);
        return next.threshold();
    }

    /// Adds a child that may be overwritten. It counts for no threshold until [#promote].
    public Voter attach(ChildSource source, int threshold) throws BlockException {
        Voter voter = new Voter(source);
        voter.isAdded = true;
        voter.isJoining = true;
        announce(threshold);
        return membership.add(voter);
    }

    /// Records the threshold that [#promote] sets.
    public void announce(int threshold) {
        Ledger ledger = io.ledger;
        ledger.update(() -> ledger.roster = ledger.roster.withThresholds(ledger.roster.threshold(), threshold));
    }

    /// Makes a child from [#attach] a member, once it has been filled.
    public void promote(Voter child) throws BlockException {
        membership.change(() -> {
            Shape next = new Shape(io.ledger.roster.joiningThreshold(), shape().members() + 1);
            check(next, workingMembers().count() + (child.isWorking() ? 1 : 0));
            store(next, child, List.of());
            apply(next, () -> child.isJoining = false);
            io.store.refresh();
        });
    }

    /// Takes a member out. The caller closes it.
    ///
    /// @param wanted the new threshold; null for the default
    public void detach(Voter child, @Nullable Integer wanted) throws BlockException {
        Ledger ledger = io.ledger;
        membership.change(() -> {
            Shape usual = shape().shrunk();
            Shape next = wanted == null ? usual : new Shape(wanted, usual.members());
            if (next.members() == 0 || io.settings.blkverify()) {
                throw io.invalid("it cannot do with fewer children; add or replace one instead");
            }
            membership.checkRemovable(child);
            check(next, workingMembers().filter(it -> !it.equals(child)).count());
            if (child.isWorking() && !child.isWriteOnly() && !child.isDispensable(ledger)) {
                throw io.invalid("%s may have the only good copy of some data. Repair the other children first"
                        .formatted(child));
            }
            store(next, child, child.imagesOfPlace());
            apply(next, () -> membership.drop(child));
            membership.takeOut(child, false);
        });
    }

    private Stream<Voter> workingMembers() {
        return io.ledger.members().stream().filter(Voter::isWorking);
    }

    private void check(Shape next, long working) throws BlockException {
        if (next.threshold() < 1 || next.threshold() > next.members()) {
            throw io.invalid("the threshold must be between 1 and the new number of children, which is %d"
                    .formatted(next.members()));
        } else if (working < next.threshold()) {
            throw io.invalid(("only %d children would work, and the threshold would be %d. Repair or replace the failed"
                            + " children first, or pass a lower --threshold")
                    .formatted(working, next.threshold()));
        }
    }

    /// Fails if a low threshold is to become a majority, while exports that reach it on their own cannot learn that.
    private void checkInformed(Shape next, @Nullable Voter leaving) throws BlockException {
        List<Voter> uninformed = io.ledger.members().stream()
                .filter(it -> !it.equals(leaving) && it.source.file() == null)
                .filter(it -> Stream.ofNullable(it.copy).anyMatch(copy -> !it.isAttached || !copy.isCurrent))
                .toList();
        if (next.isMajority() && uninformed.size() >= io.settings.threshold()) {
            throw io.invalid(("%s cannot store the new threshold, and another host could still serve from there. Bring"
                            + " it back, or replace or remove it first")
                    .formatted(uninformed));
        }
    }

    /// Has the present members store the record in which a child has joined or left. A failure changes nothing.
    private void store(Shape next, Voter child, List<ChildImage> removed) throws BlockException {
        Ledger ledger = io.ledger;
        Roster before = ledger.roster;
        checkInformed(next, child);
        try {
            ledger.mark(() -> {
                ledger.roster = before.after(shape(), next.threshold(), removed);
                child.isLeaving = child.isMember();
                ledger.diverge();
            });
            io.store.storeMarks();
            checkInformed(next, child);
        } catch (BlockException e) {
            ledger.mark(() -> {
                ledger.roster = before;
                child.isLeaving = false;
            });
            throw e;
        }
    }

    private void apply(Shape next, Runnable changeMembers) {
        io.ledger.mark(() -> {
            changeMembers.run();
            io.settings.presentThreshold().set(next.threshold());
            io.store.childrenBefore = next.members();
        });
    }
}
