package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/// Tests how a mirror becomes ready, copies concurrent writes, and switches to its target.
class MirrorWorkTest extends JobFixture {
    @Test
    void a_mirror_that_is_cancelled_before_its_target_is_flushed_was_never_ready() throws Exception {
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.FLUSH));
        LiveJob job = job(JobType.MIRROR, waiting());
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        assertEquals(Status.RUNNING, job.status());
        job.cancel(true);
        held.remove();
        job.awaitEnd();
        assertFalse(listener.ready);
    }

    @Test
    void a_mirror_cannot_be_cancelled_during_its_switch() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        expected[0]++;
        guest.write(0, ByteBuffer.wrap(expected, 0, 1), WriteFlag.NONE);
        FaultDevice.Rule held = source.add(Fault.hold().on(Operation.READ));
        job.finish();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        assertThrows(BlockException.class, () -> job.cancel(true));
        held.remove();
        job.awaitEnd();
        assertFalse(job.isCancelled());
        assertNull(job.error());
        assertEquals(copy, graph.target(guest));
        assertArrayEquals(expected, bytes(guest));
    }

    /// The guest writes next to the range being copied, within the same target cluster.
    @Test
    void a_mirror_with_large_clusters_contains_concurrent_writes() throws Exception {
        disk = node("disk", source, Map.of());
        Gate nothing = new Gate(new MemoryDevice(SIZE));
        BufferOverlay large = new BufferOverlay("large", nothing, target, 4 * UNIT, ByteBudget.unlimited());
        copy = node("copy", large, Map.of());
        guest = graph.connect(disk, "guest", Access.shared(false));
        LiveWork work = new MirrorWork(options(), disk, copy, MirrorOptions.WRITE_BLOCKING);
        LiveJob job = new LiveJob("j", "mirror", waiting(), work, new ReadyListener());
        job.start();
        awaitStatus(job, Status.READY);
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE).times(1));
        guest.discard(0, UNIT);
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        guest.write(3 * UNIT, ByteBuffer.wrap(new byte[] {1, 2, 3}), WriteFlag.NONE);
        held.remove();
        await().atMost(AWAIT_TIMEOUT).until(job::isSynced);
        job.cancel(false);
        awaitStatus(job, Status.PENDING);
        job.finish();
        job.awaitEnd();
        assertArrayEquals(bytes(guest), bytes(new Gate(large)));
    }

    @Test
    void the_final_copy_of_a_mirror_is_marked_in_the_target_bitmaps() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        copy.bitmaps().add("b", UNIT, false);
        guest.write(0, ByteBuffer.wrap(expected, 0, 1), WriteFlag.NONE);
        job.finish();
        job.awaitEnd();
        assertEquals(1, copy.bitmaps().existing("b").bits().count());
    }

    @Test
    void a_mirror_away_from_a_failing_disk_succeeds() throws Exception {
        Node failing = node("failing", new FailsOnClose(source), Map.of());
        graph.leaveToUsers(failing);
        copy = node("copy", target, Map.of());
        guest = graph.connect(failing, "guest", Access.shared(false));
        LiveWork work = new MirrorWork(options(), failing, copy, MirrorOptions.BACKGROUND);
        LiveJob job = new LiveJob("j", "mirror", onError(OnError.REPORT), work, new ReadyListener());
        job.start();
        awaitStatus(job, Status.READY);
        job.complete();
        job.awaitEnd();
        assertNull(job.error());
        assertEquals(List.of(copy), graph.nodes());
        assertArrayEquals(expected, bytes(guest));
    }
}
