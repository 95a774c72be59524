package dev.lockstep.colo.node;

import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.colo.resync.DivergedWrites;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// Receives the peer's requests and heartbeats from the monitor.
final class PeerRequests implements LinkProtocol.Receiver {
    private final NodeOptions options;
    private final NodeExecutor executor;
    private final Actor actor;
    private final PairNodes nodes;
    private final @Nullable DivergedWrites divergedWrites;
    private final Set<Caller> heartbeats = ConcurrentHashMap.newKeySet();
    private volatile @Nullable String primaryAddress;

    PeerRequests(NodeOptions options, NodeExecutor executor, PairNodes nodes) throws IOException {
        this.options = options;
        this.executor = executor;
        actor = executor.actor();
        this.nodes = nodes;
        divergedWrites = options.keepDiverged == null ? null : new DivergedWrites(options.keepDiverged, nodes);
    }

    /// Returns where the last heartbeat came from; null if there has been none.
    @Nullable
    String primaryAddress() {
        return primaryAddress;
    }

    @Override
    public Message.Reply call(Message.Request request) throws IOException, InterruptedException {
        if (!executor.exports().identity().admits(request)) {
            throw new QmpException("this replica belongs to another volume with the name '%s'".formatted(options.name));
        }
        Message.Reply reply = actor.call(request);
        boolean isMember = actor.node().hasMembers();
        if (reply instanceof Message.Joined joined && isMember) {
            // The previous session is closed, so no write can add a mark that the new primary does not know of.
            return new Message.Joined(
                    joined.session(), executor.path().outOfSync().diverged());
        }
        if (!(reply instanceof Message.Known known)) {
            return reply;
        }
        // A primary asks for the record before it overwrites this disk, and has changed nothing if this takes too long.
        Optional<Diverged> diverged = executor.path().outOfSync().diverged();
        if (divergedWrites != null
                && diverged.isPresent()
                && known.record()
                        .filter(it -> !isMember || it.role() == Role.PRIMARY)
                        .isPresent()) {
            divergedWrites.keep(known.record().get(), diverged.get());
        }
        return isMember ? known : known.with(diverged);
    }

    @Override
    public void prepareTakeOver() throws IOException, InterruptedException {
        ReplicaState node = actor.node();
        for (String member : node.membership().map(Membership::inSync).orElse(Set.of(Member.PEER))) {
            if (!node.name().equals(Optional.of(member))) {
                executor.peer().connectAhead(member);
            }
        }
    }

    @Override
    public boolean allowsSurplus() {
        return executor.allowsSurplus();
    }

    @Override
    public boolean prepareGrowth(String disk, long bytes) throws IOException {
        return new NodeResize(options, executor, nodes).prepare(disk, bytes);
    }

    @Override
    public List<String> findBlankDisks() {
        return nodes.parts().stream()
                .filter(part -> BlankCheck.isBlank(part.edge(), /* needsProof= */ true))
                .map(part -> part.disk().name())
                .toList();
    }

    @Override
    public Set<String> unprovenDisks() {
        return executor.unprovenDisks();
    }

    @Override
    public LinkProtocol.Piece readPiece(String disk, long from, long end) throws IOException {
        return executor.unproven.readPiece(disk, from, end);
    }

    @Override
    public String compareArbiter(String primary, String store) throws InterruptedException {
        Optional<ArbiterComparison> comparison = actor.arbiterComparison();
        return comparison.isEmpty() ? "" : comparison.get().receive(primary, store);
    }

    @Override
    public boolean heard(Nonce session, @Nullable Caller caller) {
        // The end of the heartbeat's connection shows the loss of the primary before the time-out does.
        if (caller != null && heartbeats.add(caller)) {
            primaryAddress = caller.description();
            caller.whenGone(() -> heartbeatLost(session, caller));
        }
        actor.post(new Event.Heard(session));
        return actor.node().confirms(session);
    }

    private void heartbeatLost(Nonce session, Caller caller) {
        heartbeats.remove(caller);
        if (actor.node().session().equals(Optional.of(session))) {
            actor.post(new Event.LinkLost(Optional.of(session), "the primary's heartbeat connection ended"));
        }
    }

    @Override
    public Optional<BufferUse> buffers() {
        return executor.path().secondary().bufferUse().filter(_ -> actor.node().mode() != Mode.SYNC);
    }

    @Override
    public Optional<String> returnPathFault() {
        return actor.node().returnPathFault();
    }

    @Override
    public boolean isStopping() {
        return actor.node().isStopping();
    }

    @Override
    public boolean wantsBlocks() {
        return executor.blockExchange().hasRelayedRequests();
    }

    @Override
    public LinkProtocol.Common common() {
        return executor.common(options.name);
    }
}
