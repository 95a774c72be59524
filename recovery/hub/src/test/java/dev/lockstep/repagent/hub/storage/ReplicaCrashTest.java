package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import java.nio.ByteBuffer;
import java.util.Random;
import java.util.Set;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;

/// Checks the recovery points in the states that a power failure can leave.
@Slow
@Order(1)
class ReplicaCrashTest {
    private static final int HISTORIES = Rounds.of(6);
    private static final int STEPS = 14;

    /// The crash states tried between each two syncs.
    private static final int CRASHES = 6;

    @Test
    void a_recovery_point_has_exactly_its_writes_after_any_crash() throws Exception {
        Random seeds = new Random(Seeds.next("ReplicaCrashTest"));
        for (int count = 0; count < HISTORIES; count++) {
            long seed = seeds.nextLong();
            try {
                checkCrashes(new Random(seed), device -> device);
            } catch (Exception | AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
    }

    @Test
    void a_full_disk_costs_only_old_recovery_points() throws Exception {
        Random seeds = new Random(Seeds.next("ReplicaCrashTest"));
        for (int count = 0; count < HISTORIES / 2; count++) {
            long seed = seeds.nextLong();
            try {
                Random random = new Random(seed);
                checkCrashes(random, device -> full(device, random));
            } catch (Exception | AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
    }

    /// With this seed a confirmation first fails for lack of space, and the power fails during the retry.
    @Test
    void a_torn_confirmation_that_was_repeated_is_no_damage() throws Exception {
        Random random = new Random(857496469830856309L);
        checkCrashes(random, device -> full(device, random));
    }

    /// Shows that the test detects a missing sync.
    @Test
    void a_missing_journal_sync_is_detected() {
        assertThrows(AssertionError.class, () -> {
            for (long seed = 0; seed < 2L * HISTORIES; seed++) {
                checkCrashes(new Random(seed), ReplicaCrashTest::unsynced);
            }
        });
    }

    private static void checkCrashes(Random random, UnaryOperator<BlockDevice> journalFault) throws Exception {
        ReplicaHistory history = new ReplicaHistory(random, journalFault);
        history.live(STEPS);
        history.verify(CRASHES);
    }

    private static BlockDevice full(BlockDevice file, Random random) {
        return new ResizableFilter(file) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (random.nextInt(6) == 0) {
                    int half = source.remaining() / 2;
                    super.write(offset, source.slice(source.position(), half), flags);
                    throw new BlockException(BlockException.Kind.NO_SPACE, "no room");
                }
                super.write(offset, source, flags);
            }
        };
    }

    private static BlockDevice unsynced(BlockDevice file) {
        return new ResizableFilter(file) {
            @Override
            public void flush() {}
        };
    }
}
