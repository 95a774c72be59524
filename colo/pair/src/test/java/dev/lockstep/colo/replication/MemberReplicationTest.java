package dev.lockstep.colo.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.resync.ResyncTask;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests replicated writes, resyncs and the write-intent bitmaps on a volume with three members.
class MemberReplicationTest {
    private static final int BLOCK = 4096;
    private static final int REGION = WriteIntentFile.REGION_BYTES;

    private Members volume;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        volume = new Members(directory);
    }

    @AfterEach
    void close() throws IOException {
        volume.close();
    }

    @Test
    void a_write_goes_to_all_members_at_once_and_waits_for_each() throws BlockException {
        volume.attachAll();
        FaultDevice.Rule hold = volume.c.faults.add(Fault.hold().on(Operation.WRITE));
        Request write = new Request(() -> volume.write(0, BLOCK));
        await().until(() -> hold.hits() == 1);
        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
        assertFalse(write.done());
        hold.remove();
        write.succeeds();
        assertArrayEquals(volume.a.bytes(), volume.c.bytes());
    }

    @Test
    void a_write_does_not_wait_for_the_mark_of_another_member_and_a_resync_finds_it() throws BlockException {
        List<AttachedPeer> peers = volume.attachAll();
        volume.a.guard = (_, _) -> {
            throw new BlockException(Kind.GONE, "the power has failed");
        };
        assertThrows(BlockException.class, () -> volume.write(REGION, BLOCK));
        assertEquals(0, volume.a.marks.markedBytes());
        assertArrayEquals(new byte[Members.SIZE], volume.a.bytes());
        assertEquals(BLOCK, volume.b.received.get());

        volume.a.guard = IoGuard.NONE;
        peers.forEach(volume.device::detach);
        ResyncTask resync = volume.resync(volume.b.attach(), volume.b);
        resync.run();
        assertEquals(REGION, resync.doneBytes());
        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
    }

    @Test
    void a_failed_member_holds_a_write_only_while_it_is_required() throws BlockException {
        List<AttachedPeer> peers = volume.attachAll();
        volume.c.faults.add(Fault.error(Kind.IO));
        Request write = new Request(() -> volume.write(0, BLOCK));
        await().until(() -> volume.failures.peerFailures.size() == 1);
        write.assertStillPending();
        Peers.require(volume.device, peers.getFirst());
        write.succeeds();
        volume.device.flush();
        assertThrows(BlockException.class, () -> volume.device.flushWith(peers.getLast()));
    }

    @Test
    void a_resync_passes_a_held_write_which_is_then_sent_to_the_new_session() throws BlockException {
        AttachedPeer lost = volume.b.attach();
        Peers.require(volume.device, lost);
        FaultDevice.Rule fault = volume.b.faults.add(Fault.error(Kind.IO));
        Request held = new Request(() -> volume.write(0, BLOCK));
        await().until(() -> volume.failures.peerFailures.size() == 1);
        Request queued = new Request(() -> volume.device.read(0, ByteBuffer.allocate(BLOCK)));
        volume.device.permit(Acknowledgement.HOLD);
        volume.device.detach(lost);
        fault.remove();

        AttachedPeer returned = volume.b.attach();
        volume.resync(returned, volume.b).run();
        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
        assertFalse(held.done() || queued.done());

        Peers.require(volume.device, returned, volume.c.attach());
        held.succeeds();
        queued.succeeds();
        assertArrayEquals(volume.a.bytes(), volume.c.bytes(), "c had no resync");
    }

    @Test
    void concurrent_resyncs_cover_the_marks_of_both_sides_and_clear_none() throws BlockException {
        volume.write(0, 1 << 20);
        volume.b.marks.marking(volume.b.file).write(2L * REGION, volume.data(BLOCK), WriteFlag.NONE);
        ResyncTask first = volume.resync(volume.b.attach(), volume.b);
        ResyncTask second = new ResyncTask(volume.device, volume.c.attach(), Optional.empty());
        List<Request> all = List.of(new Request(first::run), new Request(second::run), new Request(() -> {
            for (int i = 0; i < 100; i++) {
                volume.write(volume.random.nextInt(1 << 20), 3000);
            }
        }));
        all.forEach(Request::succeeds);

        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
        assertArrayEquals(volume.a.bytes(), volume.c.bytes());
        assertEquals(2 * REGION, first.doneBytes());
        assertEquals(Members.SIZE, second.doneBytes());
        volume.device.flush();
        volume.a.marks.tracking().clearIdleMarks(volume.device, Mode.SYNC, _ -> {});
        volume.a.marks.tracking().clearIdleMarks(volume.device, Mode.SYNC, _ -> {});
        volume.a.marks.clear();
        volume.a.marks.compact(true);
        assertEquals(REGION, volume.a.marks.markedBytes());
    }

    @Test
    void a_sweep_clears_only_the_regions_that_were_idle_in_the_previous_sweep_too() throws BlockException {
        volume.attachAll();
        volume.write(0, BLOCK);
        volume.device.zero(2L * REGION, BLOCK, WriteFlag.NONE);
        for (String expected : List.of("{0, 2}", "{0, 2}", "{0}", "{0}")) {
            for (Members.Copy member : List.of(volume.a, volume.b, volume.c)) {
                member.marks.sweep();
                assertEquals(
                        expected,
                        member.marks.diverged().orElseThrow().regions().toString());
            }
            volume.write(0, BLOCK);
        }
    }

    /// 4 GiB in which 1 % differs must cost less than 100 MiB.
    @Test
    void a_checksum_resync_sends_only_the_blocks_that_differ() throws BlockException {
        ByteBuffer content = volume.data(Members.SIZE);
        volume.a.file.write(0, content.duplicate(), WriteFlag.NONE);
        volume.b.file.write(0, content, WriteFlag.NONE);
        int differing = 0;
        for (int block = 0; block < Members.SIZE / BLOCK; block += 100, differing++) {
            volume.b.scribble((long) (block + volume.random.nextInt(90)) * BLOCK + 7, 1);
        }
        new ResyncTask(volume.device, volume.b.attach(), Optional.empty()).run();

        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
        assertTrue(volume.b.received.get() <= (long) differing * BLOCK);
        assertTrue(volume.b.received.get() + volume.b.checksums.get() < Members.SIZE / 4096 * 100);
    }

    @Test
    void nothing_is_compared_where_the_member_has_holes() throws BlockException {
        volume.write(12_345, 1 << 20);
        volume.resync(volume.b.attach(), volume.b).run();
        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
        assertEquals(0, volume.b.checksums.get());
    }

    @Test
    void a_resync_rewrites_what_the_member_cannot_read() throws BlockException {
        volume.write(0, 1 << 20);
        volume.b.scribble(0, 1 << 20);
        FaultDevice.Rule unreadable = volume.b.faults.add(Fault.error(Kind.IO).on(Operation.READ));
        volume.resync(volume.b.attach(), volume.b).run();
        assertTrue(unreadable.hits() > 0);
        assertArrayEquals(volume.a.bytes(), volume.b.bytes());
    }
}
