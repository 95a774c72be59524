package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.OpenChild;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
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

    /// The first child answers only when the second has been asked, which must therefore precede its time-out.
    @Slow
    @Test
    void a_slow_fifo_read_begins_the_time_out_of_the_next_children() throws Exception {
        CountDownLatch asked = new CountDownLatch(2);
        List<QuorumChild> children = Stream.of("a", "b", "c")
                .map(name -> new QuorumChild(name, new Gate(new FilterDevice(new MemoryDevice(4096)) {
                    @Override
                    public void read(long offset, ByteBuffer target) throws BlockException {
                        if (offset == 512 && !name.equals("c")) {
                            meet(asked);
                        }
                        child.read(offset, target);
                    }
                })))
                .toList();
        List<QuorumEvent> events = new CopyOnWriteArrayList<>();
        try (var quorum =
                new QuorumDevice("q", new QuorumOptions(1, ReadPattern.FIFO, false, false), children, events::add)) {
            quorum.read(512, ByteBuffer.allocate(512));
            assertEquals(0, asked.getCount());
            assertEquals(List.of(), events);
        }
    }

    @Slow
    @Test
    void no_child_of_a_mirror_times_out_in_a_read_if_both_are_slow() throws Exception {
        List<ChildSource> children = Stream.of("a", "b")
                .map(name -> new QuorumChild(name, new Gate(new FilterDevice(new MemoryDevice(4096)) {
                    @Override
                    public void read(long offset, ByteBuffer target) throws BlockException {
                        LockSupport.parkNanos(
                                Duration.ofSeconds(offset == 512 ? 2 : 0).toNanos());
                        child.read(offset, target);
                    }
                })))
                .<ChildSource>map(OwnedChild::new)
                .toList();
        List<QuorumEvent> events = new CopyOnWriteArrayList<>();
        var settings = settings(new QuorumOptions(1, ReadPattern.FIFO, false, false), 1);
        try (var quorum = new QuorumDevice("q", settings, children, events::add, site -> site)) {
            quorum.read(512, ByteBuffer.allocate(512));
            assertEquals(List.of(), events);
        }
    }

    @Slow
    @Test
    void a_slow_open_begins_the_time_out_of_the_next_children() throws Exception {
        CountDownLatch asked = new CountDownLatch(2);
        assertEquals(List.of(true, true, true), open(10, () -> meet(asked), () -> meet(asked), () -> {}));
    }

    @Slow
    @Test
    void a_start_waits_for_any_child_that_completes_the_threshold() throws Exception {
        Runnable slow = () -> LockSupport.parkNanos(Duration.ofMillis(1500).toNanos());
        assertEquals(List.of(true, true, false), open(1, slow, () -> {}, thaw::acquireUninterruptibly));
    }

    private static void meet(CountDownLatch all) {
        all.countDown();
        await().atMost(Duration.ofMinutes(1)).until(() -> all.getCount() == 0);
    }

    private static QuorumSettings settings(QuorumOptions options, int timeoutSeconds) {
        return new QuorumSettings(
                options, true, false, Duration.ofSeconds(timeoutSeconds), false, null, null, new HostStates(List.of()));
    }

    /// Opens children with a threshold of 2, and returns whether each is open.
    private static List<Boolean> open(int timeoutSeconds, Runnable... delays) throws BlockException {
        var settings = settings(QuorumOptions.voting(2), timeoutSeconds);
        List<ChildSource> children = Stream.of(delays)
                .<ChildSource>map(it -> new SlowSource(it.toString(), null, it))
                .toList();
        try (var quorum = new QuorumDevice("q", settings, children, _ -> {}, site -> site)) {
            return quorum.status().stream()
                    .map(it -> it.state() != ChildStatus.State.OFFLINE)
                    .toList();
        }
    }

    private record SlowSource(String name, Path file, Runnable delay) implements ChildSource {
        @Override
        public OpenChild open() {
            delay.run();
            return new OpenChild(name, new Gate(new MemoryDevice(4096)));
        }

        @Override
        public boolean close() {
            return true;
        }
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
