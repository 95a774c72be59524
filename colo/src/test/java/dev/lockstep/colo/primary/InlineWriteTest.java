package dev.lockstep.colo.primary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// Tests inline writes, which the calling thread (such as an event loop) performs on both disks itself.
class InlineWriteTest {
    private static final int SIZE = 1 << 20;
    private static final int LENGTH = 4096;

    private final BlockDevice near = new MemoryDevice(SIZE);
    private final FaultDevice far = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
    private final PairDevice pair = Peers.device(near, new PairListener() {
        @Override
        public void peerFailed(AttachedPeer peer, Failure failure) {
            peerFailed = true;
        }

        @Override
        public void localFailed(Failure failure) {
            throw new AssertionError(failure.cause());
        }
    });
    private volatile boolean peerFailed;
    private NbdServer server;
    private RemoteDevice remote;

    @BeforeEach
    void pairUp() throws Exception {
        server = NbdServer.start(Exports.of(new Export("far", new Gate(far))));
        remote = connect(server);
        Peers.attachInSync(pair, remote);
    }

    private static RemoteDevice connect(NbdServer to) throws Exception {
        Address address = to.listen(Address.parse("127.0.0.1:0"));
        return RemoteDevice.open(
                RemoteOptions.of(NbdUri.parse("nbd://" + address + "/far")).withWaitersRead());
    }

    @AfterEach
    void close() {
        remote.close();
        server.closeNow();
    }

    @Test
    void completed_inline_writes_are_on_both_disks() throws Exception {
        int value = writeUntilDoneAtOnce();
        assertHolds(near, value);
        assertHolds(far, value);
    }

    @Test
    void an_inline_write_waits_for_every_peer() throws Exception {
        FaultDevice third = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
        try (NbdServer other = NbdServer.start(Exports.of(new Export("far", new Gate(third))));
                RemoteDevice connection = connect(other)) {
            Peers.attachInSync(pair, connection);
            int value = writeUntilDoneAtOnce();
            assertHolds(third, value);
            FaultDevice.Rule hold = third.add(Fault.hold().on(Operation.WRITE));
            assertFalse(pair.writeNow(0, bytes(value + 1)));
            FutureTask<Void> read = waitingRead(value + 1);
            hold.remove();
            read.get();
            assertHolds(far, value + 1);
            assertHolds(third, value + 1);
        }
    }

    @Test
    void an_inline_write_that_times_out_is_repeated_after_it_has_finished() throws Exception {
        int value = writeUntilDoneAtOnce();
        FaultDevice.Rule hold = far.add(Fault.hold().on(Operation.WRITE));
        ByteBuffer late = bytes(value + 1);
        assertFalse(pair.writeNow(0, late));
        assertEquals(LENGTH, late.remaining());
        Thread again = Thread.startVirtualThread(() -> {
            try {
                pair.write(0, late, WriteFlag.NONE);
            } catch (BlockException e) {
                throw new AssertionError(e);
            }
        });
        assertHolds(far, value);
        hold.remove();
        again.join();
        assertHolds(near, value + 1);
        assertHolds(far, value + 1);
    }

    @Test
    void no_inline_write_is_tried_for_a_slow_peer() throws Exception {
        far.add(Fault.delay(Duration.ofNanos(2 * InlineWaits.NANOS)).on(Operation.WRITE));

        for (int value = 1; value < 50; value++) {
            assertFalse(pair.writeNow(0, bytes(value)));
            assertHolds(near, value - 1);
            pair.write(0, bytes(value), WriteFlag.NONE);
        }
    }

    /// The client that issued the write may have disconnected.
    @Test
    void an_abandoned_inline_write_is_on_both_disks_before_a_checkpoint() throws Exception {
        int value = writeUntilDoneAtOnce();
        FaultDevice.Rule hold = far.add(Fault.hold().on(Operation.WRITE));
        assertFalse(pair.writeNow(0, bytes(value + 1)));
        hold.remove();
        pair.reconcile();
        assertHolds(near, value + 1);
        assertHolds(far, value + 1);
    }

    @Test
    void a_read_waits_for_a_late_inline_write_until_the_peer_has_it() throws Exception {
        int value = writeUntilDoneAtOnce();
        FaultDevice.Rule hold = far.add(Fault.hold().on(Operation.WRITE));
        assertFalse(pair.writeNow(0, bytes(value + 1)));
        assertHolds(near, value + 1);
        FutureTask<Void> read = waitingRead(value + 1);
        hold.remove();
        read.get();
        assertHolds(far, value + 1);
    }

    @Test
    void a_read_waits_for_an_inline_write_that_the_peer_failed_until_the_node_continues_alone() throws Exception {
        int value = writeUntilDoneAtOnce();
        far.add(Fault.error(BlockException.Kind.IO).on(Operation.WRITE));
        assertFalse(pair.writeNow(0, bytes(value + 1)));
        await().until(() -> peerFailed);
        FutureTask<Void> read = waitingRead(value + 1);
        pair.permit(Acknowledgement.LOCAL_ONLY);
        read.get();
    }

    private FutureTask<Void> waitingRead(int expected) throws BlockException {
        assertFalse(pair.readNow(0, ByteBuffer.allocate(LENGTH)));
        FutureTask<Void> read = new FutureTask<>(() -> {
            assertHolds(pair, expected);
            return null;
        });
        Thread reader = Thread.ofPlatform().start(read);
        await().until(() -> reader.getState() == Thread.State.WAITING);
        return read;
    }

    /// Writes until a write completes inline, and returns its value. Declined writes are handed off, as in a
    /// server. The next write is tried inline too.
    private int writeUntilDoneAtOnce() {
        int[] value = new int[1];
        boolean[] handedOff = new boolean[1];
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(Duration.ofMillis(10))
                .until(() -> {
                    ByteBuffer bytes = bytes(++value[0]);
                    boolean done = pair.writeNow(0, bytes);
                    if (!done) {
                        pair.write(0, bytes, WriteFlag.NONE);
                    }
                    boolean first = done && handedOff[0];
                    handedOff[0] = !done;
                    return first;
                });
        return value[0];
    }

    private static ByteBuffer bytes(int value) {
        ByteBuffer bytes = ByteBuffer.allocateDirect(LENGTH);
        while (bytes.hasRemaining()) {
            bytes.put((byte) value);
        }
        return bytes.flip();
    }

    private static void assertHolds(BlockDevice device, int value) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(LENGTH);
        device.read(0, found);
        assertEquals(-1, found.flip().mismatch(bytes(value)), "not all bytes are " + value);
    }
}
