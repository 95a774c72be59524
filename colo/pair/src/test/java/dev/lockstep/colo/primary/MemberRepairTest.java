package dev.lockstep.colo.primary;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.replication.Members;
import dev.lockstep.colo.replication.Peers;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the vote among three copies, and the repair of read errors.
class MemberRepairTest {
    private static final int BLOCK = 4096;
    private static final int DATA = 16 * BLOCK;

    private final List<QuorumEvent> events = new CopyOnWriteArrayList<>();
    private Members volume;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        volume = new Members(directory);
    }

    @AfterEach
    void close() throws IOException {
        volume.close();
    }

    /// Attaches all members, fills the start of the disk, and returns the disk's content.
    private byte[] fill() throws BlockException {
        volume.attachAll();
        volume.write(0, DATA);
        return volume.a.bytes();
    }

    private static Optional<Membership> membership(String... names) {
        List<Member> members = Stream.of(names)
                .map(name -> new Member(name, name + ":1", name + ":2"))
                .toList();
        return Optional.of(new Membership(1, "a", members, Set.of(names), Set.of(), 0, Set.of()));
    }

    /// Returns the verifier of a volume that has lost the member c.
    private Verifier verifierOfTwo() {
        volume.device.detach(volume.device.peers().getLast());
        Peers.require(volume.device, volume.device.peers().getFirst());
        Verifier verifier = verifier();
        verifier.setMembership(membership("a", "b"));
        return verifier;
    }

    private static VerifyStep scrub(Verifier verifier) throws BlockException {
        return verifier.verify(VerifyRequest.scrub(0, Long.MAX_VALUE));
    }

    private Verifier verifier() {
        Verifier verifier = new Verifier(volume.device, "vm", _ -> () -> {}, events::add);
        verifier.setMembership(membership("a", "b", "c"));
        return verifier;
    }

    @Test
    void the_vote_names_each_minority_and_a_repair_rewrites_it_even_on_the_primary() throws BlockException {
        byte[] right = fill();
        volume.a.scribble(BLOCK, 2 * BLOCK);
        volume.c.scribble(3 * BLOCK + 5, 100);
        List<Side.Vote> expected = List.of(
                new Side.Vote(BLOCK, 2 * BLOCK, true, List.of("a")),
                new Side.Vote(3 * BLOCK, BLOCK, true, List.of("c")));
        Verifier verifier = verifier();

        assertEquals(
                expected, verifier.verify(VerifyRequest.of(0, false)).verified().votes());
        assertEquals(3 * BLOCK, verifier.last().orElseThrow().differingBytes());
        assertEquals(
                List.of(
                        new QuorumEvent.ReportBad(QuorumEvent.Operation.READ, null, "local", BLOCK, 2 * BLOCK),
                        new QuorumEvent.ReportBad(QuorumEvent.Operation.READ, null, "remote-c", 3 * BLOCK, BLOCK)),
                events);

        assertEquals(
                expected, verifier.verify(VerifyRequest.of(0, true)).verified().votes());
        assertEquals(0, verifier.last().orElseThrow().differingBytes());
        assertArrayEquals(right, volume.a.bytes());
        assertArrayEquals(right, volume.c.bytes());
    }

    @Test
    void an_unfinished_backfill_does_not_lower_the_difference_of_a_complete_pass() throws BlockException {
        byte[] _ = fill();
        volume.b.scribble(0, 2 * BLOCK);
        Verifier verifier = verifier();
        VerifyStep _ = verifier.verify(VerifyRequest.of(0, false));
        verifier.setMembership(Optional.empty());

        verifier.noteDifference(BLOCK);
        assertEquals(2 * BLOCK, verifier.last().orElseThrow().differingBytes());

        verifier.noteDifference(3 * BLOCK);
        assertEquals(3 * BLOCK, verifier.last().orElseThrow().differingBytes());
    }

    @Test
    void without_a_majority_a_repair_changes_nothing() throws BlockException {
        byte[] onPrimary = fill();
        volume.b.scribble(0, BLOCK);
        volume.c.scribble(0, BLOCK);
        byte[] onB = volume.b.bytes();
        List<Side.Vote> undecided = List.of(new Side.Vote(0, BLOCK, false, List.of()));
        Verifier verifier = verifier();

        assertEquals(
                undecided, verifier.verify(VerifyRequest.of(0, true)).verified().votes());
        assertEquals(List.of(new QuorumEvent.Failure("vm", 0, BLOCK)), events);
        assertEquals(BLOCK, verifier.last().orElseThrow().differingBytes());

        volume.device.detach(volume.device.peers().getLast());
        assertEquals(
                undecided, verifier.verify(VerifyRequest.of(0, true)).verified().votes(), "two of three members");
        assertArrayEquals(onPrimary, volume.a.bytes());
        assertArrayEquals(onB, volume.b.bytes());
    }

    @Test
    void a_scrub_of_two_copies_does_not_guess_and_a_preferred_copy_decides() throws BlockException {
        byte[] right = fill();
        Verifier verifier = verifierOfTwo();
        volume.a.scribble(BLOCK, BLOCK);

        VerifyStep step = scrub(verifier);
        assertEquals(BLOCK, step.differingBytes());
        assertEquals(0, step.repairedBytes());
        assertEquals(0, verifier.verify(VerifyRequest.of(0, true)).repairedBytes(), "a requested repair");
        assertArrayEquals(right, volume.b.bytes());

        assertThrows(BlockException.class, () -> verifier.verify(VerifyRequest.preferring(0, "c")));
        assertEquals(BLOCK, verifier.verify(VerifyRequest.preferring(0, "b")).repairedBytes());
        assertArrayEquals(right, volume.a.bytes());
    }

    @Test
    void a_preferred_copy_does_not_overrule_a_majority() throws BlockException {
        byte[] right = fill();
        volume.b.scribble(0, BLOCK);
        assertEquals(BLOCK, verifier().verify(VerifyRequest.preferring(0, "b")).repairedBytes());
        assertArrayEquals(right, volume.b.bytes());
    }

    @Test
    void a_scrub_of_two_copies_rewrites_the_unreadable_blocks_of_each_from_the_other() throws BlockException {
        byte[] right = fill();
        Verifier verifier = verifierOfTwo();
        volume.a.scribble(BLOCK, BLOCK);
        volume.a.faults.add(Fault.error(Kind.IO).on(Operation.READ).in(BLOCK, 512));
        volume.b.scribble(2 * BLOCK, BLOCK);
        volume.b.faults.add(Fault.error(Kind.IO).on(Operation.READ).in(2 * BLOCK, 512));

        assertEquals(
                List.of(
                        new Side.Vote(BLOCK, BLOCK, true, List.of("a")),
                        new Side.Vote(2 * BLOCK, BLOCK, true, List.of("b"))),
                scrub(verifier).verified().votes());
        assertArrayEquals(right, volume.a.bytes());
        assertArrayEquals(right, volume.b.bytes());
    }

    @Test
    void equal_members_send_only_checksums_and_a_step_ends_at_its_limit() throws BlockException {
        volume.attachAll();
        volume.write(0, 3 << 20);
        long received = volume.b.received.get();
        VerifyStep step = verifier().verify(VerifyRequest.scrub(0, 1 << 20));
        assertEquals(1 << 20, step.dataBytes());
        assertEquals(1 << 20, step.verified().endBytes());
        assertEquals(received, volume.b.received.get());
        assertTrue(4 * volume.b.checksums.get() < step.dataBytes() / 100, "under 1 % with four secondaries");
    }

    @Test
    void a_member_without_a_scrub_device_is_compared_by_its_data() throws BlockException {
        byte[] right = fill();
        volume.device.peers().getFirst().setScrub(null);
        volume.b.scribble(BLOCK, 1);
        assertEquals(
                List.of(new Side.Vote(BLOCK, BLOCK, true, List.of("b"))),
                scrub(verifier()).verified().votes());
        assertArrayEquals(right, volume.b.bytes());
    }

    @Test
    void a_scrub_finds_no_difference_in_blocks_that_the_guest_is_writing() throws Exception {
        fill();
        Verifier verifier = verifier();
        try (ExecutorService guest = Executors.newSingleThreadExecutor()) {
            Future<?> writing = guest.submit(() -> {
                for (int round = 0; round < 200; round++) {
                    volume.write(0, DATA);
                }
                return null;
            });
            do {
                assertEquals(List.of(), scrub(verifier).verified().differing());
            } while (!writing.isDone());
            writing.get();
        }
    }

    @Test
    void a_former_primary_does_not_repair_its_disk() throws BlockException {
        fill();
        volume.a.scribble(0, BLOCK);
        byte[] before = volume.a.bytes();
        Verifier verifier = verifier();
        verifier.stop();
        assertThrows(BlockException.class, () -> scrub(verifier));
        assertArrayEquals(before, volume.a.bytes());
    }

    @Test
    void a_read_error_is_answered_from_a_member_and_whole_blocks_are_rewritten() throws BlockException {
        byte[] right = fill();
        volume.a.scribble(BLOCK, BLOCK);
        volume.a.faults.add(Fault.error(Kind.IO).on(Operation.READ));
        volume.b.faults.add(Fault.error(Kind.IO).on(Operation.READ));

        assertArrayEquals(
                Arrays.copyOfRange(right, BLOCK + 512, BLOCK + 1024), DiskModel.read(volume.device, BLOCK + 512, 512));
        assertArrayEquals(right, volume.a.bytes());
        assertEquals(1, volume.failures.localFailures.size());
        assertEquals(0, volume.reportedReads.get());
    }

    @Test
    void a_read_error_fails_the_disk_if_no_member_is_in_sync() throws BlockException {
        fill();
        volume.device.peers().forEach(peer -> volume.device.setInSync(peer, false));
        volume.a.faults.add(Fault.error(Kind.IO).on(Operation.READ));
        assertThrows(BlockException.class, () -> DiskModel.read(volume.device, 0, BLOCK));
        assertEquals(1, volume.reportedReads.get());
    }

    @Test
    void an_unreadable_primary_has_no_vote() throws BlockException {
        byte[] right = fill();
        volume.a.scribble(0, BLOCK);
        volume.a.faults.add(Fault.error(Kind.IO).on(Operation.READ));
        assertEquals(
                List.of("a"),
                verifier()
                        .verify(VerifyRequest.of(0, true))
                        .verified()
                        .votes()
                        .getFirst()
                        .minority());
        assertArrayEquals(right, volume.a.bytes());
    }
}
