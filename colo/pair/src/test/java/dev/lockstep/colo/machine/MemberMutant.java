package dev.lockstep.colo.machine;

import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.members.MemberPeer;
import dev.lockstep.colo.machine.members.MemberPeer.Stage;
import dev.lockstep.colo.machine.members.MemberState;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;

/// Faulty variants of a member, each with the rules that it can violate. The simulation must detect all of them.
enum MemberMutant implements Mutation {
    SKIPS_THE_RECONCILIATION_OF_SURVIVORS(MemberInvariants.EQUAL) {
        @Override
        public Step after(NodeState before, Step step) {
            if (before.role() == Role.SECONDARY && step.node().role() == Role.PRIMARY) {
                others(step).forEach(member -> member.equalAtSwitchover = true);
            }
            return step;
        }
    },
    PROMOTES_A_MEMBER_OUTSIDE_THE_SET(
            MemberInvariants.KEEPS_FLUSHED, MemberInvariants.ONE_SERVES, Clients.LOSS_IS_MARKED) {
        @Override
        public boolean comparesRecord(NodeState node) {
            return node.role() == Role.PRIMARY;
        }
    },
    ADDS_A_MEMBER_BEFORE_IT_HAS_EVERY_WRITE(MemberInvariants.ADDED_IS_COMPLETE) {
        @Override
        public Step after(NodeState before, Step step) {
            for (MemberPeer member : others(step)) {
                if (member.stage == Stage.COPYING
                        && !step.node().membership().orElseThrow().inSync().contains(member.name)) {
                    member.required = true;
                    member.stage = Stage.EQUAL;
                }
            }
            return step;
        }
    },
    ACKNOWLEDGES_BEFORE_A_REMOVAL_IS_RECORDED(MemberInvariants.SET_HAS_WRITES) {
        @Override
        public Acknowledgement rule(NodeState node) {
            return node instanceof MemberState member && member.recording.proposal.isPresent()
                    ? new Acknowledgement(
                            false,
                            node.sessions().keySet().stream()
                                    .filter(node::isInSync)
                                    .collect(Collectors.toSet()))
                    : node.acknowledgement();
        }
    },
    IGNORES_FUA_ON_A_SECONDARY(MemberInvariants.KEEPS_FLUSHED, MemberInvariants.NO_OVERWRITE) {
        @Override
        public boolean syncDurableWrite(Host host) {
            return host.is(Role.SECONDARY) || host.drive.flush();
        }
    },

    IGNORES_THE_FAILED_SYNC_OF_A_DURABLE_WRITE(MemberInvariants.KEEPS_FLUSHED, MemberInvariants.NO_OVERWRITE) {
        @Override
        public boolean syncDurableWrite(Host host) {
            boolean _ = host.flushImage();
            return true;
        }
    },

    IGNORES_THE_MINIMUM(MemberInvariants.MINIMUM) {
        @Override
        public Step after(NodeState before, Step step) {
            if (step.node() instanceof MemberState node) {
                node.recording.overridden = node.role() == Role.PRIMARY;
            }
            return step;
        }
    },
    READS_WITHOUT_A_LEASE(MemberInvariants.ONE_SERVES) {
        @Override
        public boolean mayRead(NodeState node, long nanos) {
            return true;
        }
    },
    IGNORES_THE_MARKS_OF_A_MEMBER(MemberInvariants.EQUAL) {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Replied(long call, Message.Joined(Nonce session, Optional<Diverged> marks))
                    ? new Event.Replied(
                            call, new Message.Joined(session, marks.map(_ -> new Diverged(session, new BitSet()))))
                    : event;
        }
    },
    TRUSTS_A_SHORTENED_IMAGE_AT_THE_START(MemberInvariants.KEEPS_FLUSHED, MemberInvariants.NO_OVERWRITE) {
        @Override
        public boolean noticesTruncation() {
            return false;
        }
    },
    TREATS_A_SHORTENED_IMAGE_AS_A_PASSING_ERROR(MemberInvariants.KEEPS_FLUSHED, MemberInvariants.NO_OVERWRITE) {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.DiskDamaged(String reason)
                    ? new Event.DiskFailed(reason, /* flush= */ false)
                    : event;
        }
    },
    STORES_NO_STAMPS(MemberInvariants.NO_OVERWRITE) {
        @Override
        public Step after(NodeState before, Step step) {
            return Mutant.mapStores(
                    step,
                    it -> new Action.Store(
                            it.ticket(),
                            it.record(),
                            it.lastSynced(),
                            it.disk(),
                            it.owner(),
                            it.enrolment(),
                            0,
                            it.leaseNanos()));
        }
    },
    KNOWS_ITS_VOLUME_ONLY_BY_NAME(MemberInvariants.OWN_VOLUME) {
        @Override
        public VolumeIdentity identity(VolumeIdentity original) {
            return VolumeIdentity.NONE;
        }
    },
    CONFIRMS_AN_OWNER_THAT_IT_HAS_NOT_STORED(MemberInvariants.ONE_OWNER) {
        @Override
        public Step after(NodeState before, Step step) {
            return step.node().role() == Role.PRIMARY
                    ? step
                    : Mutant.mapStores(
                            step,
                            it -> new Action.Store(
                                    it.ticket(),
                                    it.record(),
                                    it.lastSynced(),
                                    it.disk(),
                                    before.storedOwner,
                                    it.enrolment(),
                                    it.stamp(),
                                    it.leaseNanos()));
        }
    },
    MAKES_A_RESTARTED_MEMBER_INCONSISTENT(MemberInvariants.SERVES) {
        @Override
        public Step after(NodeState before, Step step) {
            boolean accepts = before.role() == Role.SECONDARY
                    && before.restarted
                    && before.epoch() < step.node().epoch()
                    && !before.isConnected();
            return !accepts ? step : Mutant.withStoredRecord(step, it -> it.as(Standing.INCONSISTENT));
        }
    },
    CLEARS_EVERY_MARK_AT_A_SWEEP(MemberInvariants.EQUAL) {
        @Override
        public boolean clearsEveryMark() {
            return true;
        }
    },
    SKIPS_THE_CHECK_IN_A_RESYNC(SimulatedCorruption.RIGHT_DATA) {
        @Override
        public boolean checksResyncs() {
            return false;
        }
    },
    CLEARS_A_MARK_BEFORE_THE_CHECKSUMS_ARE_DURABLE(SimulatedCorruption.NO_FALSE_MISMATCH) {
        @Override
        public boolean syncsChecksums() {
            return false;
        }
    },
    RELEASES_THE_CLIENTS_BEFORE_THE_MEMBERS_HAVE_CUT(SimulatedSnapshots.SAME_CONTENT) {
        @Override
        public Step after(NodeState before, Step step) {
            List<Action> actions = new ArrayList<>(step.actions());
            if (actions.stream()
                    .anyMatch(it -> it instanceof Action.Send(long _, String _, Message.TakeSnapshot request)
                            && request.phase() == SnapshotPhase.CUT)) {
                actions.add(new Action.OpenGuest());
            }
            return new Step(step.node(), actions);
        }
    },
    COMMITS_A_BOUNDARY_WITHOUT_A_FLUSH(SimulatedSnapshots.SAME_CONTENT) {
        @Override
        public boolean flushesBoundaries() {
            return false;
        }
    },
    RESYNCHRONISES_PAST_THE_JOURNAL(SimulatedSnapshots.SAME_CONTENT) {
        @Override
        public boolean journalsResyncs() {
            return false;
        }
    },
    KEEPS_THE_JOURNAL_OF_A_REPLACED_IMAGE(SimulatedSnapshots.SAME_CONTENT) {
        @Override
        public boolean voidsJournals() {
            return false;
        }
    },
    COUNTS_A_MEMBER_WHOSE_COMMIT_HAS_FAILED(SimulatedSnapshots.ENOUGH_COPIES) {
        @Override
        public Event before(NodeState node, Event event) {
            return node instanceof MemberState member
                    ? member.snapshots.attempt.stream()
                            .flatMap(it -> it.participants().values().stream())
                            .filter(event::ends)
                            .<Event>map(Event.Done::new)
                            .findFirst()
                            .orElse(event)
                    : event;
        }
    },
    DELETES_A_SNAPSHOT_THAT_THE_CATALOG_DOES_NOT_LIST(SimulatedSnapshots.NEEDS_TOMBSTONE) {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.OperatorCommand(long request, Order.Retain order)
                            && node instanceof MemberState member
                    ? new Event.OperatorCommand(
                            request,
                            new Order.Retain(
                                    order.wanted(),
                                    member.snapshots.history.stream()
                                            .map(Boundary::id)
                                            .filter(id -> !order.wanted().contains(id))
                                            .collect(Collectors.toSet())))
                    : event;
        }
    },
    COPIES_NO_SNAPSHOT_TO_THE_PRIMARY(SimulatedSnapshots.CONVERGES) {
        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Replied(long call, Message.SnapshotList list) && node.role() == Role.PRIMARY
                    ? new Event.Replied(call, new Message.SnapshotList(List.of(), list.anchor()))
                    : event;
        }
    },
    ENDS_A_REVERT_WITHOUT_A_FLUSH(SimulatedReverts.WHOLE) {
        @Override
        public boolean flushesReverts() {
            return false;
        }
    },
    SERVES_DURING_A_REVERT_AFTER_THE_LOSS_OF_A_MEMBER(SimulatedReverts.WHOLE) {
        @Override
        public boolean isReverting(NodeState node) {
            return node.isReverting()
                    && node.membership().orElseThrow().inSync().size()
                            == node.memberList().size();
        }
    };

    @SuppressWarnings("ImmutableEnumChecker") // Set.of returns an immutable set.
    final Set<String> rules;

    MemberMutant(String... rules) {
        this.rules = Set.of(rules);
    }

    /// Whether only histories with checksums can show the fault.
    boolean needsChecksums() {
        return !checksResyncs() || !syncsChecksums();
    }

    private static Collection<MemberPeer> others(Step step) {
        return step.node() instanceof MemberState node ? node.members.values() : List.of();
    }
}
