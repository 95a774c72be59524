package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class HungChildTest {
    private final Semaphore thaw = new Semaphore(0);

    @AfterEach
    void thaw() {
        thaw.release(2);
    }

    @Slow
    @Test
    void a_suspect_is_given_up_before_storage_that_began_to_hang_earlier() {
        Participant earlier = new Participant() {};
        Participant suspect = new Participant() {};
        Duration timeout = Duration.ofSeconds(20);
        Ballot.Call<Participant> hang = (_, _) -> thaw.acquireUninterruptibly();
        Thread.startVirtualThread(() -> Ballot.hold(List.of(earlier), 0, timeout, suspect::equals, hang));
        await().until(thaw::hasQueuedThreads);
        assertFalse(
                Ballot.hold(List.of(suspect), 0, timeout, suspect::equals, hang).isComplete());
        assertTrue(suspect.isOverdue());
        assertTrue(earlier.isOnline());
    }

    @Test
    void a_cached_read_that_hangs_locks_nothing_and_notices_a_change_of_children() throws Exception {
        FilterDevice hanging = new FilterDevice(new MemoryDevice(4096)) {
            @Override
            public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                thaw.acquireUninterruptibly();
                return child.readNow(offset, target);
            }
        };
        List<QuorumChild> children = List.of(
                new QuorumChild("a", new Gate(hanging)), new QuorumChild("b", new Gate(new MemoryDevice(4096))));
        try (var quorum =
                new QuorumDevice("q", new QuorumOptions(1, ReadPattern.FIFO, false, false), children, _ -> {})) {
            FutureTask<Boolean> read = new FutureTask<>(() -> quorum.readNow(0, ByteBuffer.allocate(512)));
            Thread.ofPlatform().daemon().start(read);
            await().until(thaw::hasQueuedThreads);
            quorum.write(0, ByteBuffer.allocate(512), WriteFlag.DURABLE);
            quorum.removeChild("a");
            thaw();
            assertFalse(read.get());
        }
    }
}
