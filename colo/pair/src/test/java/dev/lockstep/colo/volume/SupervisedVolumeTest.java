package dev.lockstep.colo.volume;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Exports;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class SupervisedVolumeTest {
    private static final Identity HISTORY = Identity.first(new Nonce(1, 1));

    private record MemoryRoute(BlockDevice disk) implements Route {
        @Override
        public BlockDevice reader(int index) {
            return disk;
        }

        @Override
        public Writer openWriter(String host, Nonce group, long heldTerm) {
            return new Writer(1, List.of(disk));
        }

        @Override
        public boolean isLocal() {
            return true;
        }

        @Override
        public boolean confirmsFailure(BlockDevice device, BlockException error) {
            return true;
        }
    }

    private final ClientServer server = new ClientServer(
            SharedServer.forOneVolume(Address.parse("127.0.0.1:0"), PairTls.NONE), "vm1", Optional::empty);
    private final AtomicLong timeoutNanos = new AtomicLong(Long.MAX_VALUE);
    private final Volume volume = new Volume("a", server, timeoutNanos::get, () -> null, () -> {});

    @BeforeEach
    void offer() {
        volume.offer(List.of(new VolumeDisk.Description("vm1", 4096, 512)));
    }

    @AfterEach
    void close() {
        server.close(volume::close);
    }

    private Exports.Attachment connect(Runnable disconnect) {
        return server.attach(server.list().getFirst(), disconnect);
    }

    private void read() throws BlockException {
        connect(() -> {}).root().read(0, ByteBuffer.allocate(512));
    }

    private void route(Identity history) {
        volume.useRoute(new MemoryRoute(new MemoryDevice(4096)), history, Optional.empty(), System.nanoTime());
    }

    @Test
    void the_first_route_must_have_the_writes_of_the_earlier_process() throws BlockException {
        volume.setSupervised(true);
        volume.supervision.requireGeneration(new Nonce(2, 2));
        route(HISTORY);
        assertThrows(BlockException.class, this::read);
        volume.supervision.requireGeneration(HISTORY.generation());
        read();
    }

    @Test
    void a_request_outlasts_the_time_out() throws Exception {
        timeoutNanos.set(0);
        assertEquals(
                BlockException.Kind.TIMEOUT,
                assertThrows(BlockException.class, this::read).kind());
        volume.setSupervised(true);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> request = threads.submit(() -> {
                read();
                return null;
            });
            await().pollInterval(Duration.ofMillis(10)).until(() -> volume.waiting() == 1 || request.isDone());
            route(HISTORY);
            request.get();
        }
    }

    @Test
    void a_request_that_the_primary_has_held_too_long_is_sent_again() throws BlockException {
        AtomicLong attempts = new AtomicLong();
        BlockDevice holding = new FilterDevice(new Gate(new MemoryDevice(4096))) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                if (attempts.incrementAndGet() < 3) {
                    throw new BlockException(BlockException.Kind.TIMEOUT, "held");
                }
                child.read(offset, target);
            }
        };
        volume.useRoute(new MemoryRoute(holding), HISTORY, Optional.empty(), System.nanoTime());
        assertThrows(BlockException.class, this::read);
        volume.setSupervised(true);
        read();
        assertEquals(3, attempts.get());
    }

    @Test
    void a_held_failure_lasts_until_the_request_succeeds_or_its_guest_ends() throws Exception {
        AtomicReference<Optional<BlockException.Kind>> failure =
                new AtomicReference<>(Optional.of(BlockException.Kind.NO_SPACE));
        BlockDevice failing = new FilterDevice(new Gate(new MemoryDevice(4096))) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                Optional<BlockException.Kind> kind = failure.get();
                if (kind.isPresent()) {
                    throw new BlockException(kind.get(), "failed");
                }
                child.read(offset, target);
            }
        };
        volume.useRoute(new MemoryRoute(failing), HISTORY, Optional.empty(), System.nanoTime());
        volume.setSupervised(true);
        volume.failureHold.setScope(FailureHold.Scope.ALL_BUT_NO_SPACE);
        assertThrows(BlockException.class, this::read);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            failure.set(Optional.of(BlockException.Kind.IO));
            Future<?> repeated = beginHeldRead(threads);
            failure.set(Optional.empty());
            repeated.get();
            assertEquals(Optional.empty(), volume.failureHold.failure());

            failure.set(Optional.of(BlockException.Kind.IO));
            Future<?> abandoned = beginHeldRead(threads);
            volume.setSupervised(false);
            assertThrows(ExecutionException.class, abandoned::get);
        }
    }

    private Future<?> beginHeldRead(ExecutorService threads) {
        Future<?> request = threads.submit(() -> {
            read();
            return null;
        });
        await().pollInterval(Duration.ofMillis(10))
                .until(() -> volume.failureHold.failure().isPresent());
        return request;
    }

    @Test
    void a_new_connection_fails_after_a_loss_until_the_guest_is_restarted() throws BlockException {
        volume.setSupervised(true);
        route(HISTORY);
        read();
        route(HISTORY.branch(new Nonce(2, 2)));
        assertFalse(volume.hasLostWrites());

        route(HISTORY.branch(WriteLoss.ANY.mark(new Nonce(3, 3))));
        assertTrue(volume.hasLostWrites());
        assertThrows(BlockException.class, this::read);
        volume.setSupervised(false);
        volume.setSupervised(true);
        read();
    }

    @Test
    void only_connections_with_an_outdated_size_are_closed() {
        AtomicLong closed = new AtomicLong();
        var _ = connect(() -> closed.addAndGet(1));
        volume.offer(List.of(new VolumeDisk.Description("vm1", 8192, 512)));
        var _ = connect(() -> closed.addAndGet(2));
        server.disconnectOutdated();
        assertEquals(1, closed.get());
    }
}
