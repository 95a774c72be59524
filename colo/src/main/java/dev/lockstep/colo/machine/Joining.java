package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Job.Joining.Stage;
import java.util.Optional;

/// How a primary takes a secondary on.
///
/// The secondary's record comes first, the primary's after the secondary has agreed: a join that is
/// refused leaves both as they were. Unless the pair resumes, it begins a new generation, so that
/// from the secondary's record on the two are not taken for equal. Joining is a checkpoint, so the
/// epoch is one more than either side has been at.
final class Joining {
    private Joining() {}

    static void begin(Turn turn, Optional<Long> request, SyncMode sync, boolean force) {
        turn.telling = Optional.empty();
        long call = turn.ticket();
        turn.act(new Action.Send(call, new Message.Query()));
        turn.job = new Job.Joining(
                Stage.ASKING, call, request, sync, force, turn.fresh(), Optional.empty(), Optional.empty());
    }

    static void replied(Turn turn, Job.Joining job, Message.Reply reply) {
        if (job.stage() == Stage.ASKING && reply instanceof Message.Known known) {
            decide(turn, job, known);
        } else if (job.stage() == Stage.JOINING && reply instanceof Message.Joined joined) {
            turn.session = Optional.of(joined.session());
            turn.wholeIn = job.wholeIn();
            turn.error = Optional.empty();
            turn.heard();
            long ticket = turn.ticket();
            turn.act(new Action.Attach(ticket, joined.session()));
            advance(turn, job, Stage.ATTACHING, ticket, job.join());
        } else {
            abandon(turn, job, "the secondary's answer makes no sense: " + reply);
        }
    }

    private static void decide(Turn turn, Job.Joining asked, Message.Known known) {
        Job.Joining job = asked;
        boolean force = job.force() || known.yields();
        JoinDecision decision = JoinDecision.decide(turn.record(), known.record(), job.sync(), force);
        if (decision instanceof JoinDecision.Refuse
                && job.sync() == SyncMode.UNSPECIFIED
                && turn.settings.rejoins()
                && turn.settings.sameDisk()
                && turn.record().isPresent()
                && !StartDecision.isBehind(turn.ours(), known.record())) {
            // Whoever takes a peer on again that was lost does so after a crash of its own, too;
            // but a disk that is new, or was put back to an older state, is copied by order only.
            job = job.with(SyncMode.FULL);
            decision = JoinDecision.decide(turn.record(), known.record(), job.sync(), force);
        }
        if (!force && leavesAnotherFree(turn, job.sync(), known.record())) {
            decision = new JoinDecision.Refuse("the arbiter may have another disk lead in this one's place; choose"
                    + " --sync full with the secondary that this disk had, or force"
                    + " the pairing if there is no other");
        }
        if (decision instanceof JoinDecision.Refuse(String reason)) {
            boolean unknown = turn.settings.rejoins()
                    && turn.record().isPresent()
                    && !turn.node().knowsDisk();
            abandon(turn, job, unknown ? reason + "; " + Advice.UNKNOWN_DISK : reason);
            return;
        }
        if (!job.force() && mayLackOnlyWhatWasNoted(turn, known)) {
            job = job.knowing(turn.wholeIn);
        }
        long epoch = 1
                + Math.max(
                        turn.record().map(DurableRecord::epoch).orElse(0L),
                        known.record()
                                .map(theirs -> lastEpoch(theirs, asked.sync()))
                                .orElse(0L));
        Identity identity =
                decision instanceof JoinDecision.Resume ? turn.ours().identity() : branch(turn);
        Message.Join join = new Message.Join(
                job.session(), known.incarnation(), turn.record(), job.sync(), force, identity.at(epoch));
        long call = turn.ticket();
        turn.act(new Action.Send(call, join));
        advance(turn, job, Stage.JOINING, call, Optional.of(join));
    }

    /// A copy that is begun again keeps its epoch, so that joins which come to nothing do not make the
    /// primary seem behind.
    private static long lastEpoch(DurableRecord theirs, SyncMode sync) {
        return theirs.epoch() - (sync == SyncMode.FULL && theirs.standing() == Standing.INCONSISTENT ? 1 : 0);
    }

    /// Whether somebody could still be granted what this side would give up by joining: a peer that
    /// is copied to gives up its own claim to the same history, but no other one does.
    private static boolean leavesAnotherFree(Turn turn, SyncMode sync, Optional<DurableRecord> theirs) {
        if (!turn.settings.arbitrated() || turn.record().isEmpty()) {
            return false;
        }
        DurableRecord ours = turn.ours();
        return sync == SyncMode.NONE
                || (ours.isShared()
                        && theirs.filter(it -> it.identity().contains(ours.identity()))
                                .isEmpty());
    }

    /// Whether the disks differ in nothing but what this side has noted. A host that was rolled
    /// back is behind.
    private static boolean mayLackOnlyWhatWasNoted(Turn turn, Message.Known known) {
        if (!known.sameDisk() || turn.wholeIn.isEmpty() || known.record().isEmpty()) {
            return false;
        }
        DurableRecord theirs = known.record().get();
        return followed(turn, turn.wholeIn.get(), theirs)
                || known.diverged()
                        .filter(it -> led(turn, it.wholeIn(), theirs))
                        .isPresent();
    }

    /// Whether this is the secondary that was last known to be whole, or half a copy made since. A
    /// former primary that stopped cleanly is one too.
    private static boolean followed(Turn turn, Nonce wholeIn, DurableRecord theirs) {
        boolean ended = theirs.standing() == Standing.PAIRED && !theirs.open();
        return (theirs.role() == Role.SECONDARY || ended)
                && turn.ours()
                        .identity()
                        .containsSince(wholeIn, theirs.identity().generation())
                && theirs.epoch() >= turn.ours().epoch();
    }

    /// Whether this is the primary that this side followed until it was promoted.
    private static boolean led(Turn turn, Nonce weWereWholeIn, DurableRecord theirs) {
        return theirs.role() == Role.PRIMARY
                && theirs.identity().containsSince(weWereWholeIn, turn.wholeIn.orElseThrow())
                && turn.ours().epoch() >= theirs.epoch();
    }

    private static Identity branch(Turn turn) {
        Nonce generation = turn.fresh();
        return turn.record()
                .map(record -> record.identity().branch(generation))
                .orElseGet(() -> Identity.first(generation));
    }

    static void advance(Turn turn, Job.Joining job) {
        boolean full = job.sync() == SyncMode.FULL;
        switch (job.stage()) {
            case ATTACHING -> {
                long ticket = full
                        ? turn.store(record(turn, job, Standing.ALONE))
                        : turn.storeWhole(record(turn, job, Standing.PAIRED));
                advance(turn, job, Stage.STORING, ticket, job.join());
            }
            case STORING -> {
                turn.become(full ? State.SYNCING : State.RUNNING, full ? "joined; the copy begins" : "joined");
                turn.act(new Action.OpenGuest());
                if (full) {
                    turn.act(new Action.StartCopy(turn.wholeIn.isPresent()));
                }
                ready(turn, job);
            }
            case DOUBTING -> abandon(turn, job, turn.error.orElseThrow());
            case ASKING, JOINING -> {}
        }
    }

    private static DurableRecord record(Turn turn, Job.Joining job, Standing standing) {
        Identity identity = job.join().orElseThrow().identity();
        return new DurableRecord(standing, identity, true, turn.settings.volatileBuffers());
    }

    private static void ready(Turn turn, Job.Joining job) {
        turn.idle();
        if (job.request().isPresent()) {
            turn.accept(job.request().get());
        } else {
            turn.act(new Action.Ready());
        }
    }

    /// The secondary cannot be reached: a side that leads in its own right may serve without it.
    static void unreachable(Turn turn, Job.Joining job, String reason) {
        boolean atStart = job.request().isEmpty() && job.stage() == Stage.ASKING;
        if (atStart
                && job.sync() == SyncMode.UNSPECIFIED
                && StartDecision.decide(turn.record(), Role.PRIMARY, job.force())
                        instanceof StartDecision.Join(boolean alone)
                && alone) {
            turn.act(new Action.Ready());
            PrimarySide.goAlone(
                    turn, "serving alone: " + reason, job.force() ? Claim.Terms.IN_ANY_CASE : Claim.Terms.UNLESS_TAKEN);
        } else if (job.stage() == Stage.JOINING && job.sync() == SyncMode.NONE) {
            // The secondary may follow this history by now, and would seem the newer side to a
            // primary that has no record of it. Half a copy never does.
            turn.error = Optional.of(reason);
            turn.wholeIn = job.wholeIn();
            long ticket = turn.store(record(turn, job, Standing.PAIRED));
            advance(turn, job, Stage.DOUBTING, ticket, job.join());
        } else {
            abandon(turn, job, reason);
        }
    }

    /// The attempt is over. A process that has nothing else to do ends; a running side goes back to
    /// what it was, alone.
    static void abandon(Turn turn, Job.Joining job, String reason) {
        boolean agreed = turn.session.isPresent();
        if (agreed) {
            PrimarySide.dropRemote(turn, reason);
        }
        turn.idle();
        if (job.request().isEmpty()) {
            turn.act(new Action.Exit(Optional.of(reason)));
            return;
        }
        if (job.request().get() == Job.OWN_REQUEST) {
            turn.report(reason);
        } else {
            turn.refuse(job.request().get(), reason);
        }
        if ((turn.ours().standing() == Standing.ALONE || turn.settings.rejoins()) && !agreed) {
            turn.telling = Optional.of(new Node.Telling(0, turn.nanos, false));
        }
    }

    private static void advance(Turn turn, Job.Joining job, Stage stage, long ticket, Optional<Message.Join> join) {
        turn.job = new Job.Joining(
                stage, ticket, job.request(), job.sync(), job.force(), job.session(), join, job.wholeIn());
    }
}
