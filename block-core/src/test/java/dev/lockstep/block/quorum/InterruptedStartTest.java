package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

/// A power cut while a start replaces the write-intent bitmap of a run that has crashed.
class InterruptedStartTest extends AdmissionFixture {
    private void startWithStateOn(SimulatedChild system) throws BlockException {
        var settings = new QuorumSettings(
                REPAIR,
                true,
                true,
                Duration.ofMinutes(1),
                true,
                directory.resolve("state"),
                null,
                new HostStates(List.of()));
        quorum = SimulatedChild.quorum(settings, children, _ -> system.site());
    }

    @Test
    void the_only_file_does_not_shrink_the_disk_if_it_is_truncated_after_a_crash() throws IOException {
        SimulatedChild file = create(FILE, SimulatedChild.Kind.EXPORT);
        file.isResizable = true;
        start(MIRROR);
        write(0, 1);
        write(FAR, 2);
        crash();
        file.image.resize(BYTES);

        start(MIRROR);

        assertAllHave(FAR, 2);
    }

    @Test
    @Slow
    void an_interrupted_write_is_still_reconciled() throws IOException {
        create(FILE, FILE);
        SimulatedChild system = child(FILE, "system");
        Random random = Seeds.scrambled(Seeds.next("InterruptedStartTest"));
        startWithStateOn(system);
        for (int round = 0; round < 60; round++) {
            write(0, 1);
            requestsLeft.set(-1);
            stop();
            children.getFirst().image.rot(0, data(2));
            requestsLeft.set(3 + round % 2);
            assertThrows(BlockException.class, () -> startWithStateOn(system));
            system.drive.cutPower(random);
            requestsLeft.set(Long.MAX_VALUE);

            startWithStateOn(system);

            assertAllHave(0, read(0));
        }
    }
}
