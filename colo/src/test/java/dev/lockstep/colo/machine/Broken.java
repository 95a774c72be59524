package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.UnaryOperator;

/// Faulty daemon variants that each violate one rule. The simulation must detect all of them.
enum Broken implements Twist {
    ACKNOWLEDGES_BEFORE_STALE_IS_STORED {
        @Override
        public Acknowledgement rule(ReplicaState node) {
            return node.state() == State.DEGRADED ? Acknowledgement.LOCAL_ONLY : Acknowledgement.of(node);
        }
    },
    ACKNOWLEDGES_WHAT_ONLY_THE_LOCAL_DISK_DID {
        @Override
        public Acknowledgement rule(ReplicaState node) {
            return node.state() == State.RUNNING ? Acknowledgement.LOCAL_ONLY : Acknowledgement.of(node);
        }
    },
    DOES_NOT_FENCE {
        @Override
        public boolean fences() {
            return false;
        }
    },
    DOES_NOT_DRAIN {
        @Override
        public boolean drains() {
            return false;
        }
    },
    DOES_NOT_SYNC_ITS_STATE_FILE {
        @Override
        public boolean syncsStores() {
            return false;
        }
    },
    RESUMES_AFTER_A_CRASH_WITHOUT_A_SYNC {
        @Override
        public Step after(ReplicaState before, Step step) {
            return stores(step, DurableRecord::closed);
        }
    },
    KEEPS_ITS_GENERATION_WHEN_IT_IS_PROMOTED {
        @Override
        public Step after(ReplicaState before, Step step) {
            return stores(
                    step,
                    next -> before.record().isPresent()
                                    && before.role() == Role.SECONDARY
                                    && next.role() == Role.PRIMARY
                            ? next.of(before.record().get().identity())
                            : next);
        }
    },
    FORGETS_THAT_IT_WAS_TOLD_IT_IS_STALE {
        @Override
        public Step after(ReplicaState before, Step step) {
            return stores(step, next -> next.standing() == Standing.STALE ? next.as(Standing.FOLLOWING) : next);
        }
    },
    FORGETS_THAT_IT_HOLDS_HALF_A_COPY {
        @Override
        public Step after(ReplicaState before, Step step) {
            return stores(step, next -> next.standing() == Standing.INCONSISTENT ? next.as(Standing.FOLLOWING) : next);
        }
    },
    PROMOTES_WHOEVER_ASKS {
        @Override
        public Event before(ReplicaState node, Event event) {
            return event instanceof Event.OperatorCommand(long request, Order.Failover order)
                    ? new Event.OperatorCommand(request, new Order.Failover(order.to(), true))
                    : event;
        }
    },
    ENDS_A_SYNC_BEFORE_IT_BEGAN {
        @Override
        public boolean copies() {
            return false;
        }
    },
    TAKES_AN_UNANSWERED_CHECKPOINT_FOR_ANSWERED {
        @Override
        public Event before(ReplicaState node, Event event) {
            return event instanceof Event.Unreachable unreachable
                            && node.operation instanceof Operation.Checkpointing job
                            && job.ticket() == unreachable.call()
                    ? new Event.Replied(
                            unreachable.call(),
                            new Message.Checkpointed(node.record().orElseThrow().epoch() + 1))
                    : event;
        }
    },
    LETS_THE_GUEST_WRITE_BEFORE_A_CHECKPOINT_IS_ANSWERED {
        @Override
        public Step after(ReplicaState before, Step step) {
            List<Action> actions = new ArrayList<>(step.actions());
            for (Action action : step.actions()) {
                if (action instanceof Action.Send send && send.request() instanceof Message.Checkpoint) {
                    actions.add(new Action.OpenGuest());
                }
            }
            return new Step(step.node(), actions);
        }
    },
    TAKES_CHECKPOINTS_THAT_NOBODY_ASKED_FOR {
        @Override
        public Settings settings(Settings told) {
            return new Settings(
                    told.mode(),
                    told.onPeerLoss(),
                    told.rejoins(),
                    told.negotiates(),
                    told.ioTimeoutNanos(),
                    told.heartbeatTimeoutNanos(),
                    told.buffers(),
                    World.OWN_CHECKPOINTS,
                    told.arbitrated());
        }
    },
    GOES_ALONE_BEFORE_THE_ARBITER_AGREES {
        @Override
        public Event before(ReplicaState node, Event event) {
            return event instanceof Event.Failed failed && node.operation instanceof Operation.Claiming
                    ? new Event.Done(failed.ticket())
                    : event;
        }
    },
    LEADS_AS_SOON_AS_ITS_PRIMARY_IS_SILENT {
        @Override
        public Event before(ReplicaState node, Event event) {
            return event instanceof Event.Failed failed
                            && node.operation instanceof Operation.Promoting job
                            && job.stage() == Operation.Promoting.Stage.CLAIMING
                    ? new Event.Done(failed.ticket())
                    : event;
        }
    },
    TAKES_EVERY_PEER_FOR_THE_ONE_IT_LOST {
        @Override
        public Step after(ReplicaState before, Step step) {
            return replaces(step, action -> action instanceof Action.StartCopy ? new Action.StartCopy(true) : action);
        }
    },
    WRITES_WITHOUT_A_MARK_IN_ITS_LOG {
        @Override
        public boolean marks() {
            return false;
        }
    },
    DOES_NOT_NAME_ITS_BUFFERS {
        @Override
        public Step after(ReplicaState before, Step step) {
            return replaces(
                    step,
                    action -> action instanceof Action.Drain drain
                            ? new Action.Drain(drain.ticket(), Optional.empty())
                            : action);
        }
    },
    IGNORES_A_DISK_FAILURE {
        @Override
        public Event before(ReplicaState node, Event event) {
            return event instanceof Event.DiskFailed ? new Event.Filling() : event;
        }
    },
    DOES_NOT_NOTICE_A_SECONDARY_GUEST {
        @Override
        public Step after(ReplicaState before, Step step) {
            return replaces(
                    step, action -> action instanceof Action.DisconnectClients ? new Action.Warn("skip") : action);
        }
    },
    ANSWERS_A_CHECKPOINT_WITHOUT_SWAPPING {
        @Override
        public Step after(ReplicaState before, Step step) {
            return replaces(step, action -> action instanceof Action.SwapBuffers ? new Action.Warn("skip") : action);
        }
    };

    /// Replaces the record that a step stores, and the machine's own copy of it.
    private static Step stores(Step step, UnaryOperator<DurableRecord> change) {
        Step changed = replaces(
                step,
                action -> action instanceof Action.Store(long ticket, var record, var lastSynced, var disk)
                        ? new Action.Store(ticket, change.apply(record), lastSynced, disk)
                        : action);
        ReplicaState modified = step.node().copy();
        modified.record = modified.record.map(change);
        return new Step(modified, changed.actions());
    }

    private static Step replaces(Step step, UnaryOperator<Action> change) {
        List<Action> actions = new ArrayList<>(step.actions());
        actions.replaceAll(change);
        return new Step(step.node(), actions);
    }
}
