package dev.lockstep.repagent.hub;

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
import org.junit.jupiter.api.Test;

/// The rule of continuous protection, at every disk that a power cut may leave.
@Slow
class ReplicaCrashTest {
    private static final int HISTORIES = Rounds.of(24);
    private static final int STEPS = 14;

    /// Of each moment between two syncs.
    private static final int CRASHES = 6;

    @Test
    void a_moment_is_the_writes_up_to_its_number_whatever_crashes() throws Exception {
        Random seeds = new Random(Seeds.next("ReplicaCrashTest"));
        for (int count = 0; count < HISTORIES; count++) {
            long seed = seeds.nextLong();
            try {
                prove(new Random(seed), device -> device);
            } catch (Exception | AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
    }

    @Test
    void a_full_disk_costs_old_moments_alone() throws Exception {
        Random seeds = new Random(Seeds.next("ReplicaCrashTest"));
        for (int count = 0; count < HISTORIES / 2; count++) {
            long seed = seeds.nextLong();
            try {
                Random random = new Random(seed);
                prove(random, device -> full(device, random));
            } catch (Exception | AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
    }

    /// In this history there is no room for a confirmation at first, and the power fails while it
    /// is written again.
    @Test
    void a_torn_confirmation_that_was_repeated_is_no_damage() throws Exception {
        Random random = new Random(857496469830856309L);
        prove(random, device -> full(device, random));
    }

    /// The proof is worth what it finds.
    @Test
    void a_journal_that_is_not_synced_is_found_out() {
        assertThrows(AssertionError.class, () -> {
            for (long seed = 0; seed < HISTORIES; seed++) {
                prove(new Random(seed), ReplicaCrashTest::unsynced);
            }
        });
    }

    private static void prove(Random random, UnaryOperator<BlockDevice> journalFault) throws Exception {
        ReplicaHistory history = new ReplicaHistory(random, journalFault);
        history.live(STEPS);
        history.judge(CRASHES);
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
