package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import org.junit.jupiter.api.Test;

/// The persistent dirty bitmaps in a quorum's state.
class QuorumBitmapTest extends AdmissionFixture {
    private static final QuorumOptions BOTH = QuorumOptions.voting(2);

    @Test
    void a_failed_write_that_has_changed_the_disk_stays_marked_after_a_crash() throws IOException {
        namesState = false;
        create(FILE, Kind.SERVED);
        start(BOTH);
        write(0, 1);
        quorum.bitmaps().add("backup", BYTES, true);
        quorum.storeBitmaps();
        finishUpkeep();

        children.getLast().isCutOff = true;
        assertThrows(BlockException.class, () -> quorum.write(FAR, data(2), WriteFlag.NONE));
        children.getLast().isCutOff = false;
        for (int round = 0; round < 3; round++) {
            finishUpkeep();
            quorum.flush();
        }
        kill();
        start(BOTH);

        assertEquals(2, read(FAR));
        assertTrue(quorum.bitmaps().existing("backup").bits().get(FAR / BYTES));
    }
}
