package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;

/// A scripted primary without a disk or a state machine, for testing a secondary. It uses the real monitor and
/// replication target, and sends heartbeats while it is alive.
final class BarePrimary implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final Address monitor;
    private final NbdUri target;
    private final Random random;
    private final QmpClient link;
    private Optional<DurableRecord> record = Optional.empty();
    private Nonce session = new Nonce(0, 0);
    private Gate remote = new Gate(new MemoryDevice(0));
    private volatile boolean sendingHeartbeats;
    private Thread heart = Thread.ofVirtual().unstarted(() -> {});

    BarePrimary(NbdUri target, Address monitor, long seed) throws Exception {
        this.monitor = monitor;
        this.target = target;
        this.random = new Random(seed);
        this.link = QmpClient.connect(monitor, TIMEOUT, new QmpClient.Listener() {});
    }

    Nonce session() {
        return session;
    }

    Optional<DurableRecord> record() {
        return record;
    }

    long epoch() {
        return record.orElseThrow().epoch();
    }

    Message.Reply ask(Message.Request request) throws IOException, InterruptedException {
        LinkProtocol.Call command = LinkProtocol.encode(request);
        return LinkProtocol.decodeReply(request, link.execute(command.name(), command.arguments(), TIMEOUT));
    }

    /// Joins with a new generation, like a primary that is not resuming.
    void join(SyncMode sync, boolean force) throws Exception {
        Message.Known known = (Message.Known) ask(Message.Query.BEFORE_JOIN);
        long epoch = 1
                + Math.max(
                        record.map(DurableRecord::epoch).orElse(0L),
                        known.record().map(DurableRecord::epoch).orElse(0L));
        Identity identity = sync == SyncMode.UNSPECIFIED
                ? record.orElseThrow().identity()
                : record.map(mine -> mine.identity().branch(nonce())).orElseGet(() -> Identity.first(nonce()));
        join(known.incarnation(), sync, force, identity.at(epoch));
    }

    private void join(Nonce incarnation, SyncMode sync, boolean force, Identity identity) throws Exception {
        session = nonce();
        ask(new Message.Join(session, incarnation, record, sync, force, identity, Optional.empty(), Optional.empty()));
        record = Optional.of(new DurableRecord(Standing.PAIRED, identity, true, false));
        remote = attach(session);
        sendHeartbeats();
    }

    Gate attach(Nonce asked) throws BlockException {
        return new Gate(
                RemoteDevice.open(RemoteOptions.of(new NbdUri(target.address(), target.export() + "/" + asked))));
    }

    Gate remote() {
        return remote;
    }

    void write(int value, long offset, int length) throws BlockException {
        remote.write(offset, filled(value, length), WriteFlag.NONE);
    }

    static ByteBuffer filled(int value, int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    void checkpoint() throws Exception {
        remote.flush();
        ask(next());
        record = record.map(mine -> mine.at(mine.epoch() + 1));
    }

    Message.Checkpoint next() {
        return new Message.Checkpoint(session, record.orElseThrow().identity().generation(), epoch() + 1);
    }

    void leave() throws Exception {
        remote.flush();
        ask(new Message.Leave(session, record.orElseThrow().identity().generation(), epoch() + 1));
        record = record.map(mine -> mine.at(mine.epoch() + 1).closed());
    }

    /// Continues without the secondary, and notifies it that it is stale.
    void notifyStale() throws Exception {
        record = record.map(mine -> mine.of(mine.identity().branch(nonce())));
        ask(new Message.PeerStale(record.orElseThrow().identity()));
    }

    /// Continues from the given record, as after a restart.
    void remember(DurableRecord known) {
        record = Optional.of(known);
    }

    /// Stops sending heartbeats. Writes are still possible.
    void stopHeartbeats() {
        sendingHeartbeats = false;
        LockSupport.unpark(heart);
    }

    /// Simulates a killed process.
    void crash() {
        stopHeartbeats();
        if (remote.device() instanceof RemoteDevice device) {
            device.close();
        }
    }

    Nonce nonce() {
        return new Nonce(random.nextLong(), random.nextLong());
    }

    @Override
    public void close() {
        crash();
        link.close();
    }

    private void sendHeartbeats() {
        Nonce of = session;
        sendingHeartbeats = true;
        heart = Thread.ofPlatform().daemon().start(() -> {
            try (QmpClient client = QmpClient.connect(monitor, TIMEOUT, new QmpClient.Listener() {})) {
                while (sendingHeartbeats) {
                    client.execute(LinkProtocol.TICK, LinkProtocol.tick(of), TIMEOUT);
                    LockSupport.parkNanos(Timing.TICK_NANOS);
                }
            } catch (IOException e) {
                sendingHeartbeats = false;
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        });
    }
}
