package dev.lockstep.colo.primary;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.TestSettings;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.InstantSource;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// A minimal secondary for testing a primary: the state machine, the monitor and a replication target. Its disk and
/// state record survive a restart. It keeps no before-images, so it does not support failover.
final class BareSecondary implements AutoCloseable {
    private final MemoryDevice disk;
    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 1, 0), InstantSource.system());
    private final Actor actor;
    private final NbdServer server;
    private final Address target;
    private final Address monitorAddress;
    private volatile @Nullable Export export;

    /// Starts a secondary on new ports.
    BareSecondary(MemoryDevice disk, AtomicReference<Optional<DurableRecord>> record) throws IOException {
        this(disk, record, new Peer(NbdUri.parse("nbd://127.0.0.1:0/vm1"), Address.parse("127.0.0.1:0"), PairTls.NONE));
    }

    /// Starts a secondary on the addresses in `at`, as after a restart.
    BareSecondary(MemoryDevice disk, AtomicReference<Optional<DurableRecord>> record, Peer at) throws IOException {
        this.disk = disk;
        StoredState stored = StoredState.of(record.get());
        StartDecision rebase = StartDecision.decide(stored, Optional.of(Role.SECONDARY), false);
        actor = new Actor(
                "bare",
                Machine.start(
                        rebase,
                        TestSettings.fixedRole(Settings.Buffers.VOLATILE),
                        stored,
                        SyncMode.UNSPECIFIED,
                        false,
                        nonce(),
                        now(),
                        /* downNanos= */ 0),
                store -> record.set(Optional.of(store.record())),
                null,
                new Executor());
        server = NbdServer.start(new Target());
        target = server.listen(at.target().address());
        LinkProtocol.commands(new Link()).forEach(command -> command.register(monitor));
        monitorAddress = monitor.listen(at.monitor());
        actor.start();
    }

    Peer address() {
        return new Peer(new NbdUri(target, "vm1"), monitorAddress, PairTls.NONE);
    }

    ReplicaState node() {
        return actor.node();
    }

    /// Simulates `kill -9`.
    void kill() {
        monitor.close();
        Thread closer = Thread.ofVirtual().start(server::closeNow);
        actor.close();
        try {
            closer.join();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    /// Stops the secondary cleanly.
    @Override
    public void close() {
        try {
            if (!actor.isEnded()) {
                Optional<String> _ = actor.ask(new Order.Quit(System.nanoTime()));
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
        kill();
    }

    private static Nonce nonce() {
        return new Nonce(
                ThreadLocalRandom.current().nextLong(),
                ThreadLocalRandom.current().nextLong());
    }

    private static StepInput now() {
        return new StepInput(System.nanoTime(), nonce());
    }

    private final class Target implements Exports {
        @Override
        public Answer resolve(String name) {
            Export current = export;
            return current != null && current.name().equals(name) ? new Found(current) : new Refused("no such session");
        }

        @Override
        public List<Export> list() {
            return List.of();
        }
    }

    private final class Link implements LinkProtocol.Receiver {
        @Override
        public Message.Reply call(Message.Request request) throws IOException, InterruptedException {
            return actor.call(request);
        }

        @Override
        public LinkProtocol.Piece readPiece(String name, long from, long end) throws IOException {
            if (from >= disk.size()) {
                return new LinkProtocol.Piece(end, 0, new byte[0]);
            }
            ByteBuffer data = ByteBuffer.allocate((int) (Math.min(end, disk.size()) - from));
            disk.read(from, data.duplicate());
            return new LinkProtocol.Piece(from, data.limit(), BlockChecksums.compute(data));
        }

        @Override
        public boolean heard(Nonce session, @Nullable Caller caller) {
            actor.post(new Event.Heard(session));
            return true;
        }

        @Override
        public Optional<BufferUse> buffers() {
            return Optional.of(new BufferUse(0, disk.size()));
        }

        @Override
        public LinkProtocol.Common common() {
            return new LinkProtocol.Common("vm1", disk.size());
        }
    }

    private final class Executor implements Actor.Executor {
        @Override
        public void installed(ReplicaState node) {}

        @Override
        public void carryOut(Action action) {
            switch (action) {
                case Action.Fence(long ticket) -> actor.begin(ticket, this::fence);
                case Action.Drain(long ticket, Optional<Identity> _) -> actor.begin(ticket, () -> {});
                case Action.OpenTarget(Nonce session, boolean _) ->
                    export = new Export("vm1/" + session, new Gate(disk));
                default -> {}
            }
        }

        private void fence() throws InterruptedException {
            Export old = export;
            export = null;
            if (old != null) {
                server.closeConnections(old);
            }
        }
    }
}
