package dev.lockstep.colo.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests writes for which some of three members have no space.
class FullDisksTest {
    private static final int BLOCK = 4096;

    private Members volume;
    private List<AttachedPeer> peers;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        volume = new Members(directory);
        volume.device.fullDisks.minimum = 2;
        peers = volume.attachAll();
    }

    @AfterEach
    void close() throws IOException {
        volume.close();
    }

    private static void fail(Members.Copy copy, long offset) {
        copy.faults.add(
                Fault.error(Kind.NO_SPACE).on(Operation.WRITE).in(offset, 1).times(1));
    }

    @ParameterizedTest
    @ValueSource(strings = {"ab", "ac", "bc", "abc"})
    void a_write_that_too_few_members_can_store_fails_and_leaves_them_equal(String full) throws BlockException {
        volume.write(0, BLOCK);
        volume.write(2 * BLOCK, BLOCK);
        List<Members.Copy> copies = List.of(volume.a, volume.b, volume.c);
        full.chars().forEach(name -> fail(copies.get(name - 'a'), BLOCK));
        long allocated = volume.a.file.allocatedBytes();

        assertEquals(
                Kind.NO_SPACE,
                assertThrows(BlockException.class, () -> volume.write(100, (2 << 20) - 100))
                        .kind());

        for (Members.Copy copy : copies) {
            assertArrayEquals(volume.a.bytes(), copy.bytes());
            assertEquals(allocated, copy.file.allocatedBytes());
        }
        peers.forEach(peer -> assertNull(peer.gate.failure()));
        volume.write(100, (2 << 20) - 100);
        assertArrayEquals(volume.a.bytes(), volume.c.bytes());
    }

    /// A disk whose snapshots have no space for before-images rejects every write, also to allocated sectors.
    @ParameterizedTest
    @ValueSource(strings = {"ab", "ac", "bc", "abc"})
    void a_write_that_full_snapshots_reject_is_undone_on_the_other_members(String full) throws BlockException {
        volume.write(0, 3 * BLOCK);
        byte[] before = volume.a.bytes();
        List<Members.Copy> copies = List.of(volume.a, volume.b, volume.c);
        full.chars()
                .forEach(name -> copies.get(name - 'a')
                        .faults
                        .add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE)));

        assertEquals(
                Kind.NO_SPACE,
                assertThrows(BlockException.class, () -> volume.write(BLOCK, 4 * BLOCK))
                        .kind());

        for (Members.Copy copy : copies) {
            assertArrayEquals(before, copy.bytes());
        }
        peers.forEach(peer -> assertNull(peer.gate.failure()));
    }

    @Test
    void a_durable_write_that_too_few_members_can_store_keeps_their_sessions() {
        fail(volume.b, 0);
        fail(volume.c, 0);

        assertEquals(
                Kind.NO_SPACE,
                assertThrows(BlockException.class, this::writeDurably).kind());

        peers.forEach(peer -> assertNull(peer.gate.failure()));
    }

    /// A thinly provisioned drive reports the lack of space in the sync, which fails the write and later flushes.
    @Test
    void a_durable_write_waits_for_members_whose_sync_has_no_space() throws BlockException {
        for (Members.Copy copy : List.of(volume.b, volume.c)) {
            fail(copy, 0);
            copy.faults.add(Fault.error(Kind.NO_SPACE).on(Operation.FLUSH));
        }

        Request write = new Request(this::writeDurably);

        await().until(() -> volume.failures.peerFailures.size() == 2);
        Peers.require(volume.device);
        write.succeeds();
    }

    private void writeDurably() throws BlockException {
        volume.device.write(0, ByteBuffer.allocate(BLOCK).put(0, (byte) 1), WriteFlag.DURABLE);
    }

    @Test
    void only_one_of_two_full_members_is_given_up() throws BlockException {
        fail(volume.b, 0);
        fail(volume.c, BLOCK);
        Request first = new Request(() -> volume.write(0, BLOCK));
        await().until(() -> volume.failures.peerFailures.size() == 1);
        assertNotNull(peers.getFirst().gate.failure());

        assertThrows(BlockException.class, () -> volume.write(BLOCK, BLOCK));

        assertNull(peers.getLast().gate.failure());
        Peers.require(volume.device, peers.getLast());
        first.succeeds();
        assertArrayEquals(volume.a.bytes(), volume.c.bytes());
    }

    @Test
    void the_resync_of_a_full_member_releases_space_before_it_needs_any() throws BlockException {
        volume.write(8 << 20, 1 << 20);
        volume.device.detach(peers.getLast());
        Peers.require(volume.device, peers.getFirst());
        volume.device.discard(8 << 20, 1 << 20);
        volume.device.write(0, ByteBuffer.allocate(BLOCK).put(0, (byte) 1), WriteFlag.NONE);
        fail(volume.c, 0);
        AttachedPeer returned = volume.c.attach();
        returned.lackedSpace = true;

        assertThrows(BlockException.class, volume.resync(returned, volume.c)::run);

        assertEquals(0, volume.c.file.allocatedBytes());
    }
}
