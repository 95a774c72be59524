package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.UnaryOperator;

/// Faulty daemon variants that each violate one rule. The simulation must detect all of them.
enum Mutant implements Mutation {
    ACKNOWLEDGES_BEFORE_STALE_IS_STORED {
        @Override
        public Acknowledgement rule(NodeState node) {
            return node.state() == State.DEGRADED ? Acknowledgement.LOCAL_ONLY : node.acknowledgement();
        }
    },
    ACKNOWLEDGES_UNREPLICATED_WRITES {
        @Override
        public Acknowledgement rule(NodeState node) {
            return node.state() == State.RUNNING ? Acknowledgement.LOCAL_ONLY : node.acknowledgement();
        }
    },
    IGNORES_FUA_ON_THE_SECONDARY {
        @Override
        public boolean syncDurableWrite(Host host) {
            return host.is(Role.SECONDARY) || host.drive.flush();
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
        public Step after(NodeState before, Step step) {
            return withStoredRecord(step, DurableRecord::closed);
        }
    },
    KEEPS_GENERATION_ON_PROMOTION {
        @Override
        public Step after(NodeState before, Step step) {
            return withStoredRecord(
                    step,
                    next -> before.record().isPresent()
                                    && before.role() == Role.SECONDARY
                                    && next.role() == Role.PRIMARY
                            ? next.of(before.record().get().identity())
                            : next);
        }
    },
    DOES_NOT_STORE_STALE_STATE {
        @Override
        public Step after(NodeState before, Step step) {
            return withStoredRecord(
                    step, next -> next.standing() == Standing.STALE ? next.as(Standing.FOLLOWING) : next);
        }
    },
    DOES_NOT_STORE_INCONSISTENT_STATE {
        @Override
        public Step after(NodeState before, Step step) {
            return withStoredRecord(
                    step, next -> next.standing() == Standing.INCONSISTENT ? next.as(Standing.FOLLOWING) : next);
        }
    },
    FORCES_EVERY_FAILOVER {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.OperatorCommand(long request, Order.Failover order)
                    ? new Event.OperatorCommand(request, new Order.Failover(order.to(), true))
                    : event;
        }
    },
    RESYNC_COPIES_NOTHING {
        @Override
        public boolean copies() {
            return false;
        }
    },
    TREATS_LOST_CHECKPOINT_REPLY_AS_SUCCESS {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Unreachable unreachable
                            && node.operation instanceof PairOperation.Checkpointing operation
                            && operation.ticket() == unreachable.call()
                    ? new Event.Replied(
                            unreachable.call(),
                            new Message.Checkpointed(node.record().orElseThrow().epoch() + 1))
                    : event;
        }
    },
    RESUMES_GUEST_BEFORE_CHECKPOINT_REPLY {
        @Override
        public Step after(NodeState before, Step step) {
            List<Action> actions = new ArrayList<>(step.actions());
            for (Action action : step.actions()) {
                if (action instanceof Action.Send send && send.request() instanceof Message.Checkpoint) {
                    actions.add(new Action.OpenGuest());
                }
            }
            return new Step(Host.state(step), actions);
        }
    },
    TAKES_UNREQUESTED_CHECKPOINTS {
        @Override
        public Settings settings(Settings original) {
            return new Settings(
                    original.mode(),
                    original.onPeerLoss(),
                    original.rejoins(),
                    original.negotiates(),
                    original.ioTimeoutNanos(),
                    original.heartbeatTimeoutNanos(),
                    original.buffers(),
                    PairWorld.AUTOMATIC_CHECKPOINTS,
                    original.arbitrated(),
                    original.supervised(),
                    MemberSettings.NONE);
        }
    },
    DEGRADES_WITHOUT_A_GRANT {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Failed failed && node.operation instanceof PairOperation.Claiming
                    ? new Event.Done(failed.ticket())
                    : event;
        }
    },
    PROMOTES_WITHOUT_A_GRANT {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Failed failed
                            && node.operation instanceof PairOperation.Promoting operation
                            && operation.stage() == PairOperation.Promoting.Stage.CLAIMING
                    ? new Event.Done(failed.ticket())
                    : event;
        }
    },
    ALWAYS_RESYNCS_PARTIALLY {
        @Override
        public Step after(NodeState before, Step step) {
            return mapActions(
                    step, action -> action instanceof Action.InvalidatePeer ? new Action.Warn("skipped") : action);
        }
    },
    SKIPS_WRITE_INTENT_BITMAP {
        @Override
        public boolean marks() {
            return false;
        }
    },

    DOES_NOT_LABEL_BUFFERS {
        @Override
        public Step after(NodeState before, Step step) {
            return mapActions(
                    step,
                    action -> action instanceof Action.Drain drain
                            ? new Action.Drain(drain.ticket(), Optional.empty())
                            : action);
        }
    },
    IGNORES_A_DISK_FAILURE {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.DiskFailed ? new Event.Filling() : event;
        }
    },
    DOES_NOT_NOTICE_A_SECONDARY_GUEST {
        @Override
        public Step after(NodeState before, Step step) {
            return mapActions(
                    step, action -> action instanceof Action.DisconnectClients ? new Action.Warn("skip") : action);
        }
    },
    ANSWERS_A_CHECKPOINT_WITHOUT_SWAPPING {
        @Override
        public Step after(NodeState before, Step step) {
            return mapActions(step, action -> action instanceof Action.SwapBuffers ? new Action.Warn("skip") : action);
        }
    };

    /// Replaces the record that a step stores, and the machine's own copy of it.
    static Step withStoredRecord(Step step, UnaryOperator<DurableRecord> change) {
        Step changed = mapStores(
                step,
                it -> new Action.Store(
                        it.ticket(),
                        change.apply(it.record()),
                        it.lastSynced(),
                        it.disk(),
                        it.owner(),
                        it.enrolment(),
                        it.stamp(),
                        it.leaseNanos()));
        NodeState modified = Host.state(step).copy();
        modified.record = modified.record.map(change);
        return new Step(modified, changed.actions());
    }

    static Step mapStores(Step step, UnaryOperator<Action.Store> change) {
        return mapActions(step, action -> action instanceof Action.Store store ? change.apply(store) : action);
    }

    private static Step mapActions(Step step, UnaryOperator<Action> change) {
        List<Action> actions = new ArrayList<>(step.actions());
        actions.replaceAll(change);
        return new Step(Host.state(step), actions);
    }
}
