package dev.lockstep.colo.machine;

import java.util.Optional;

/// How a secondary enters a session.
///
/// The old session is closed and its requests waited for before anything is stored; the new record
/// is durable before the target opens. A join must move forward: one that arrives late, with a
/// generation or an epoch that this side has been through, is refused whatever it says.
///
/// While a full sync makes half a copy of the disk, the buffers keep what was whole before: the
/// checkpoint, if there is one, or else the disk as it is found. Without either they keep nothing.
final class Acceptance {
    private Acceptance() {}

    static void begin(Turn turn, long call, Message.Join join) {
        Optional<String> refusal = refusal(turn, join);
        if (refusal.isPresent()) {
            turn.act(new Action.Refuse(call, refusal.get()));
            return;
        }
        boolean full = join.sync() == SyncMode.FULL;
        boolean checkpoint = turn.node().hasCheckpoint();
        boolean whole = checkpoint || turn.record().filter(Acceptance::isWhole).isPresent();
        DurableRecord next = new DurableRecord(
                full ? Standing.INCONSISTENT : Standing.FOLLOWING,
                join.identity(),
                true,
                turn.settings.volatileBuffers() || (full && !whole));
        Optional<Identity> fresh = full && whole
                ? turn.record().map(DurableRecord::identity).filter(_ -> !checkpoint)
                : Optional.of(join.identity());
        SecondarySide.endSession(turn, "a new session");
        long ticket = turn.ticket();
        turn.act(new Action.Fence(ticket));
        turn.job = new Job.Accepting(Job.Accepting.Stage.FENCING, ticket, call, join, next, fresh);
    }

    private static boolean isWhole(DurableRecord record) {
        return record.standing() != Standing.INCONSISTENT && record.standing() != Standing.FAILING_OVER;
    }

    private static Optional<String> refusal(Turn turn, Message.Join join) {
        if (!join.incarnation().equals(turn.incarnation)) {
            return Optional.of("the secondary was restarted since it was asked who it is");
        }
        if (turn.connected) {
            return Optional.of("the secondary is in a session with a primary that it still hears");
        }
        if (turn.record().isPresent() && !movesForward(turn.ours().identity(), join.identity())) {
            return Optional.of("the secondary has been through this session already");
        }
        boolean force = join.force() || turn.yields;
        JoinDecision decision = JoinDecision.decide(join.before(), turn.record(), join.sync(), force);
        return decision instanceof JoinDecision.Refuse(String reason) ? Optional.of(reason) : Optional.empty();
    }

    private static boolean movesForward(Identity ours, Identity joined) {
        // Checkpoints of this side's own may have come between the primary's question and its join.
        if (ours.descendsFrom(joined) || joined.epoch() < ours.epoch()) {
            return false;
        }
        return !ours.contains(joined) || joined.epoch() > ours.epoch();
    }

    static void advance(Turn turn, Job.Accepting job) {
        switch (job.stage()) {
            case FENCING -> {
                turn.act(new Action.ShutGuest());
                long ticket = turn.ticket();
                turn.act(new Action.Drain(ticket, job.fresh()));
                advance(turn, job, Job.Accepting.Stage.DRAINING, ticket);
            }
            case DRAINING -> {
                turn.wholeIn = Optional.empty();
                turn.keepsState = !job.fresh().equals(Optional.of(job.next().identity()));
                advance(turn, job, Job.Accepting.Stage.STORING, turn.store(job.next()));
            }
            case STORING -> opened(turn, job);
        }
    }

    private static void opened(Turn turn, Job.Accepting job) {
        boolean full = job.join().sync() == SyncMode.FULL;
        turn.restarted = false;
        turn.yields = false;
        turn.error = Optional.empty();
        turn.session = Optional.of(job.join().session());
        turn.heard();
        if (job.fresh().isPresent()) {
            turn.guestWrote = false;
            turn.act(new Action.SwapBuffers());
        }
        turn.act(new Action.OpenTarget(job.join().session(), !full || turn.keepsState));
        turn.act(new Action.OpenGuest());
        turn.become(full ? State.SYNCING : State.RUNNING, "joined by the primary");
        turn.act(new Action.Reply(job.call(), new Message.Joined(job.join().session())));
        turn.idle();
    }

    private static void advance(Turn turn, Job.Accepting job, Job.Accepting.Stage stage, long ticket) {
        turn.job = new Job.Accepting(stage, ticket, job.call(), job.join(), job.next(), job.fresh());
    }
}
