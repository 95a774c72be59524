package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/// The requests with which a replacement fills the new child of a mirror. The tests run the upkeep themselves.
class FillTest {
    private static final int MIB = 1 << 20;
    private static final int BYTES = AdmissionFixture.BYTES;

    private Child kept;
    private Child old;
    private Child next;
    private QuorumDevice quorum;

    private interface Hook {
        void run() throws BlockException;
    }

    private static final class Child extends FilterDevice {
        final SimulatedFile file;
        final AtomicLong readBytes = new AtomicLong();
        volatile Hook onWrite = () -> {};
        volatile Hook onFlush = () -> {};

        Child(SimulatedFile file) {
            super(file);
            this.file = file;
        }

        ChildSource source() {
            return new OwnedChild(new QuorumChild(file.drive().name(), new Gate(this)));
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            readBytes.addAndGet(target.remaining());
            file.read(offset, target);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            onWrite.run();
            file.write(offset, source, flags);
        }

        @Override
        public void flush() throws BlockException {
            onFlush.run();
            file.flush();
        }
    }

    private void start(long size, long... dataOffsets) throws BlockException {
        kept = new Child(new SimulatedDrive("kept").sparseFile(size));
        old = new Child(new SimulatedDrive("old").sparseFile(size));
        next = new Child(new SimulatedDrive("next").sparseFile(size));
        var settings = QuorumSettings.withoutState(AdmissionFixture.MIRROR);
        quorum = new QuorumDevice("q", settings, List.of(kept.source(), old.source()), _ -> {}, site -> site);
        for (long offset : dataOffsets) {
            quorum.write(offset, AdmissionFixture.data(1), WriteFlag.DURABLE);
        }
        assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
        kept.readBytes.set(0);
    }

    @AfterEach
    void stop() {
        quorum.close();
    }

    private void replace(Progress progress) throws BlockException {
        quorum.replace("old", next.source(), Preparation.NONE, progress);
    }

    @Test
    void four_writes_are_in_flight_at_once() throws BlockException {
        start(8 * MIB, 0, 2 * MIB, 4 * MIB, 6 * MIB);
        AtomicInteger writes = new AtomicInteger();
        next.onWrite = () -> {
            writes.incrementAndGet();
            await().untilAsserted(() -> assertEquals(4, writes.get()));
        };

        replace((_, _) -> {});

        assertArrayEquals(kept.file.peek(0, 8 * MIB), next.file.peek(0, 8 * MIB));
    }

    @Test
    void a_step_has_one_part_while_a_client_writes() throws BlockException {
        start(6 * MIB, 2 * MIB - BYTES, 4 * MIB - BYTES, 6 * MIB - BYTES);
        List<Long> steps = new ArrayList<>();

        replace((done, _) -> {
            quorum.write(done % (6 * MIB), AdmissionFixture.data(2), WriteFlag.NONE);
            steps.add(done / MIB);
        });

        assertEquals(List.of(0L, 2L, 4L, 6L), steps);
    }

    @Test
    void holes_are_not_read_and_replace_the_old_data_of_the_new_child() throws BlockException {
        start(512 * MIB, 100 * MIB);
        next.file.write(300 * MIB, AdmissionFixture.data(2), WriteFlag.DURABLE);

        replace((_, _) -> {});

        assertEquals(2 * BYTES, kept.readBytes.get());
        assertEquals(BYTES, next.file.allocatedBytes());
        assertArrayEquals(new byte[BYTES], next.file.peek(300 * MIB, BYTES));
    }

    @Test
    void the_upkeep_does_not_compare_a_child_that_a_replacement_fills() throws BlockException {
        start(MIB, 0);

        replace((_, _) -> {
            long before = kept.readBytes.get();
            boolean _ = quorum.upkeep.round(true);
            assertEquals(before, kept.readBytes.get());
        });
    }

    @Test
    void rot_in_the_first_child_is_not_copied_and_the_old_child_stays() throws BlockException {
        start(4 * MIB, 0, 3 * MIB);
        kept.file.rot(3 * MIB, AdmissionFixture.data(2).limit(512));

        assertThrows(BlockException.class, () -> replace((_, _) -> {}));

        assertEquals(
                List.of("kept", "old"),
                quorum.children().stream().map(QuorumChild::node).toList());
        assertArrayEquals(new byte[512], next.file.peek(3 * MIB, 512));
    }

    @Test
    void a_repair_does_not_count_if_another_flush_has_failed_during_it() throws BlockException {
        start(BYTES, 0);
        quorum.add(next.source());
        AtomicBoolean hasFailed = new AtomicBoolean();
        next.onFlush = () -> {
            if (next.file.allocatedBytes() > 0 && !hasFailed.getAndSet(true)) {
                next.onFlush = () -> {
                    next.onFlush = () -> {};
                    throw new BlockException(BlockException.Kind.IO, "the drive has lost its cache");
                };
                quorum.flush();
            }
        };

        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));

        assertTrue(hasFailed.get());
        assertEquals(BYTES, quorum.status().getLast().outdatedBytes());
    }
}
