package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.SERVED;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import dev.lockstep.scrub.ScrubSettings;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// The scheduled scrubs of a quorum.
@Slow
class QuorumScrubTest extends AdmissionFixture {
    private static final QuorumOptions TWO = new QuorumOptions(2, ReadPattern.CHECKED, false);

    /// An offset that the check at a start does not read.
    private static final int MIDDLE = (1 << 20) + (800 << 10);

    QuorumScrubTest() {
        namesState = false;
    }

    private void startAndWrite(Kind... kinds) throws IOException {
        create(kinds);
        start(TWO);
        finishUpkeep();
        for (int offset = 0; offset < SIZE; offset += BYTES) {
            write(offset, 1);
        }
        finishUpkeep();
    }

    private void rot(int child, long offset) {
        children.get(child).image.rot(offset, data(9 + child).limit(512));
    }

    private void awaitScrub() {
        assertTrue(quorum.scheduleScrubs(new ScrubSettings(1, 1 << 30)));
        await().atMost(Duration.ofMinutes(1))
                .untilAsserted(() -> assertNotNull(quorum.scrubStatus().ageSeconds()));
        assertTrue(quorum.scheduleScrubs(ScrubSettings.MONTHLY));
    }

    @Test
    void a_scrub_resumes_on_another_host_and_repairs_what_no_client_reads() throws IOException {
        startAndWrite(SERVED, SERVED);
        rot(0, MIDDLE);
        rot(1, FAR - BYTES);
        assertTrue(quorum.scheduleScrubs(new ScrubSettings(1, 1 << 20)));
        await().atMost(Duration.ofMinutes(1)).until(() -> quorum.scrubStatus().progressBytes() > 0);

        host = "bravo";
        start(TWO);
        assertEquals(Repairer.STEP_BYTES, quorum.scrubStatus().progressBytes());
        assertNull(quorum.scrubStatus().ageSeconds());
        assertTrue(quorum.scheduleScrubs(ScrubSettings.MONTHLY));
        await().atMost(Duration.ofMinutes(1))
                .untilAsserted(() -> assertNotNull(quorum.scrubStatus().ageSeconds()));

        assertEquals(1024, quorum.scrubStatus().repairedBytes());
        assertAllHave(MIDDLE, 1);
        assertAllHave(FAR - BYTES, 1);
    }

    @Test
    void damage_that_is_left_is_reported_after_a_restart_until_it_is_overwritten() throws IOException {
        startAndWrite(FILE, FILE);
        rot(0, MIDDLE);
        rot(1, MIDDLE);
        awaitScrub();
        start(TWO);

        assertEquals(512, quorum.scrubStatus().differingBytes());
        assertEquals(List.of(State.DAMAGED, State.DAMAGED), states());
        write(MIDDLE, 2);
        assertEquals(0, quorum.scrubStatus().differingBytes());
    }

    /// Encrypted children have no checksums.
    @ParameterizedTest
    @CsvSource({"CHECKED, false, true", "CHECKED, true, false", "FIFO, false, false"})
    void a_majority_repairs_only_if_it_decides_everywhere(ReadPattern pattern, boolean hasTie, boolean isRepaired)
            throws IOException {
        create(FILE, FILE, FILE);
        children.forEach(it -> it.isEncrypted = true);
        start(new QuorumOptions(2, pattern, false));
        finishUpkeep();
        write(MIDDLE, 1);
        write(FAR, 1);
        rot(0, MIDDLE);
        if (hasTie) {
            rot(1, FAR);
            rot(2, FAR);
        }
        awaitScrub();

        assertArrayEquals(
                new byte[] {(byte) (isRepaired ? 1 : 9)},
                children.getFirst().image.peek(MIDDLE, 1));
        assertEquals(isRepaired, quorum.scrubStatus().differingBytes() == 0);
    }

    @Test
    void a_complete_repair_counts_as_a_scrub() throws IOException {
        startAndWrite(FILE, FILE);
        rot(0, MIDDLE);
        assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
        assertNull(quorum.scrubStatus().ageSeconds());

        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));
        kill();
        start(TWO);
        assertNotNull(quorum.scrubStatus().ageSeconds());
        assertEquals(512, quorum.scrubStatus().repairedBytes());
    }
}
