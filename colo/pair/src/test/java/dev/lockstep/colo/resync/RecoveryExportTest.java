package dev.lockstep.colo.resync;

import static dev.lockstep.colo.resync.Member.LAST;
import static dev.lockstep.colo.resync.Member.read;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NegativeAnswer;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.RecoveryExport;
import org.junit.jupiter.api.Test;

/// The cause of a failed read decides whether the server logs it.
class RecoveryExportTest {
    private static BlockException failedRead(Member member) {
        Gate export = new Gate(new RecoveryExport(new Gate(member.device), member.disk()));
        BlockException failure = assertThrows(BlockException.class, () -> read(export::read, LAST));
        assertEquals(BlockException.Kind.IO, failure.kind());
        return failure;
    }

    @Test
    void a_mismatch_after_a_crash_is_a_negative_answer() throws BlockException {
        assertInstanceOf(NegativeAnswer.class, failedRead(new Member().crash()).getCause());
    }

    @Test
    void a_damaged_block_is_a_failure() throws BlockException {
        assertTrue(BadBlock.isCauseOf(failedRead(new Member().damage(9))));
    }
}
