package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.QuorumStateTest.SIZE;
import static dev.lockstep.block.quorum.QuorumStateTest.read;
import static dev.lockstep.block.quorum.QuorumStateTest.states;
import static dev.lockstep.block.quorum.QuorumStateTest.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A running quorum whose simulated drives reconnect or hang.
class QuorumDriveFaultTest {
    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private List<SimulatedChild> drives() throws IOException {
        List<SimulatedChild> drives = new ArrayList<>();
        for (String name : List.of("x", "y", "z")) {
            drives.add(new SimulatedChild(
                    SimulatedChild.Kind.FILE,
                    directory.resolve(name),
                    SIZE,
                    new AtomicLong(Long.MAX_VALUE),
                    Duration.ofMinutes(5)));
        }
        return drives;
    }

    @Test
    void rot_in_a_sample_does_not_take_the_vote_from_the_other_children() throws IOException {
        List<SimulatedChild> drives = drives();
        try (QuorumDevice quorum =
                SimulatedChild.quorum(QuorumSettings.withoutState(QuorumOptions.voting(2)), drives)) {
            write(quorum, 0, 1);
            drives.getFirst().image.rot(0, ByteBuffer.wrap(new byte[] {9}));
            drives.stream().skip(1).forEach(it -> it.reconnections.incrementAndGet());

            assertEquals(1, read(quorum, 0));
        }
    }

    @Test
    void a_child_that_reconnects_to_an_empty_image_serves_no_read() throws IOException {
        List<SimulatedChild> drives = drives();
        try (QuorumDevice quorum = SimulatedChild.quorum(QuorumSettings.withoutState(QuorumOptions.fifo(1)), drives)) {
            write(quorum, SIZE / 2, 1);
            drives.getFirst().image.erase();
            drives.forEach(it -> it.reconnections.incrementAndGet());

            assertEquals(1, read(quorum, SIZE / 2));
            assertEquals(List.of(State.OUTDATED, State.IN_SYNC, State.IN_SYNC), states(quorum));
        }
    }

    @Test
    void a_verification_fails_if_it_has_skipped_a_child_that_is_back() throws IOException {
        List<SimulatedChild> drives = drives();
        SimulatedChild absent = drives.getFirst();
        var settings = new QuorumSettings(
                QuorumOptions.voting(2),
                true,
                true,
                Duration.ofMinutes(1),
                true,
                null,
                null,
                new HostStates(List.of()));
        SimulatedChild.quorum(settings, drives).close();
        absent.drive.set(Fault.DEAD);
        try (QuorumDevice quorum = SimulatedChild.quorum(settings, drives)) {
            Progress returnsAtTheEnd = (done, total) -> {
                if (done == total) {
                    absent.drive.set(Fault.NONE);
                    boolean _ = quorum.upkeep.round(true);
                }
            };

            var failure = assertThrows(BlockException.class, () -> quorum.verify(false, null, returnsAtTheEnd));

            assertTrue(failure.getMessage().contains("[x] did not answer"), failure.getMessage());
            assertEquals(Set.of(State.IN_SYNC), Set.copyOf(states(quorum)));
            assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
        }
    }

    @Test
    @Slow
    void a_pause_of_all_drives_takes_none_offline() throws Exception {
        List<SimulatedChild> drives = drives();
        var settings = new QuorumSettings(
                QuorumOptions.voting(2),
                true,
                true,
                Duration.ofSeconds(2),
                true,
                null,
                null,
                new HostStates(List.of()));
        try (QuorumDevice quorum = SimulatedChild.quorum(settings, drives)) {
            drives.forEach(it -> it.drive.set(Fault.HUNG));
            var verification = new FutureTask<>(() -> quorum.verify(false, null, (_, _) -> {}));
            assertFalse(Thread.startVirtualThread(verification)
                    .join(settings.ioTimeout().multipliedBy(2)));

            drives.forEach(it -> it.drive.set(Fault.NONE));

            assertEquals(0, verification.get());
            assertEquals(Set.of(State.IN_SYNC), Set.copyOf(states(quorum)));
        }
    }

    @Test
    @Slow
    void the_late_write_of_a_hung_child_does_not_undo_a_newer_one() throws IOException {
        List<SimulatedChild> drives = drives();
        SimulatedChild hung = drives.getFirst();
        var settings = new QuorumSettings(
                QuorumOptions.voting(2),
                true,
                true,
                Duration.ofSeconds(2),
                true,
                null,
                null,
                new HostStates(List.of()));
        try (QuorumDevice quorum = SimulatedChild.quorum(settings, drives)) {
            write(quorum, 0, 1);
            hung.drive.set(Fault.HUNG);
            write(quorum, 0, 2);
            write(quorum, 0, 3);
            boolean _ = quorum.upkeep.round(true);
            assertEquals(State.OFFLINE, states(quorum).getFirst());
            assertEquals(3, read(quorum, 0));

            hung.drive.set(Fault.NONE);

            await().until(() -> !quorum.upkeep.round(true) && states(quorum).getFirst() == State.IN_SYNC);
            assertEquals(0, hung.drive.requestsInFlight());
            assertEquals(3, hung.image.peek(0, 1)[0]);
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    @Slow
    void the_writes_of_a_flush_that_has_timed_out_are_repeated_because_it_may_still_fail(boolean resyncs)
            throws IOException {
        List<SimulatedChild> drives = drives();
        SimulatedChild hung = drives.getFirst();
        var settings = new QuorumSettings(
                QuorumOptions.voting(2),
                true,
                resyncs,
                Duration.ofSeconds(2),
                true,
                null,
                null,
                new HostStates(List.of()));
        try (QuorumDevice quorum = SimulatedChild.quorum(settings, drives)) {
            for (int count = 1; count <= 2; count++) {
                quorum.write(0, ByteBuffer.allocate(4096).put(0, (byte) count), WriteFlag.NONE);
                hung.drive.set(Fault.HUNG);
                quorum.flush();

                hung.drive.set(Fault.NONE);

                await().until(() -> !quorum.upkeep.round(true) && states(quorum).getFirst() == State.IN_SYNC);
                assertEquals(count * 4096L, quorum.status().getFirst().repairedBytes());
            }
        }
    }
}
