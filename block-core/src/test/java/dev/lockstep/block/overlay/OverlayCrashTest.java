package dev.lockstep.block.overlay;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.OverlayHistory.Move;
import java.util.Arrays;
import java.util.Random;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.Test;

/// Tests the overlay's crash consistency across its map, data file and backing disk. After any power failure
/// it must open, contain all flushed and preserved data, and contain nothing from before it was emptied.
class OverlayCrashTest {
    private static final int SECTOR = SECTOR_BYTES;
    private static final int CLUSTER_SECTORS = OverlayFiles.CLUSTER / SECTOR;

    /// The length of the histories that are tested exhaustively.
    private static final int LENGTH = 3;

    /// The two sectors in use. They are in different clusters, and the second cluster is partial.
    private static final int[] USED = {1, CLUSTER_SECTORS + 2};

    private long states;

    /// Few sectors are non-zero, which keeps the crash states few enough to test exhaustively.
    @Test
    @Slow
    void every_crash_in_every_short_history_keeps_durable_data() throws Exception {
        int kinds = OverlayHistory.MOVES.size() * USED.length;
        int histories = (int) Math.pow(kinds, LENGTH);
        for (int number = 0; number < histories; number++) {
            Move[] moves = new Move[LENGTH + 1];
            int[] sectors = new int[LENGTH + 1];
            for (int step = 0, rest = number; step < LENGTH; step++, rest /= kinds) {
                moves[step] = OverlayHistory.MOVES.get(rest % kinds / USED.length);
                sectors[step] = USED[rest % USED.length];
            }
            // An extra sync may persist data too early and so expose a bug.
            moves[LENGTH] = Move.WRITE_DURABLY;
            sectors[LENGTH] = USED[0];
            checkCrashes(moves, sectors);
        }
        System.out.printf("OverlayCrashTest: %d histories, %d states%n", histories, states);
        assertTrue(states > 10L * histories, "hardly any states");
    }

    private void checkCrashes(Move[] moves, int[] sectors) throws Exception {
        byte[] below = new byte[(CLUSTER_SECTORS + 4) * SECTOR];
        for (int sector : USED) {
            Arrays.fill(below, sector * SECTOR, (sector + 1) * SECTOR, (byte) -1);
        }
        OverlayFiles files = OverlayFiles.create(below, below.length);
        OverlayHistory history = new OverlayHistory(files);
        try {
            for (int step = 0; step < moves.length; step++) {
                history.play(moves[step], sectors[step]);
                history.check();
            }
            verify(files, history, 1 << 10);
        } catch (AssertionError e) {
            throw new AssertionError(Arrays.toString(moves) + Arrays.toString(sectors), e);
        }
    }

    private void verify(OverlayFiles files, OverlayHistory history, int most) throws Exception {
        states += new CrashStates(files.devices()).verifyEach(new Random(1), most, state -> {
            OverlayFiles survived = OverlayFiles.of(state.files());
            Gate gate = new Gate(survived.open());
            byte[] found = DiskModel.read(gate, 0, (int) gate.size());
            try {
                history.guest.checkCrashed(state.instant(), found);
            } catch (AssertionError e) {
                throw new AssertionError("at %d, %s".formatted(state.instant(), state.choice()), e);
            }
        });
    }

    @Slow
    @Test
    void no_crash_in_a_long_concurrent_history_loses_durable_data() throws Exception {
        Random seeds = new Random(Seeds.next("OverlayCrashTest"));
        IntPredicate more = Rounds.atLeast(12);
        int histories = 0;
        for (; more.test(histories); histories++) {
            long seed = seeds.nextLong();
            try {
                checkLongHistory(new Random(seed), 1 + histories % 4);
            } catch (AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
        System.out.printf("OverlayCrashTest: %d histories, %d states%n", histories, states);
        assertTrue(states > 10L * histories, "hardly any states");
    }

    /// Writers share clusters but not sectors. Whole-cluster operations run only if there is one writer.
    private void checkLongHistory(Random random, int writers) throws Exception {
        int sectors = 5 * CLUSTER_SECTORS + 3;
        byte[] below = BlockDeviceContract.randomBytes(random, sectors * SECTOR);
        OverlayFiles files = OverlayFiles.create(below, below.length);
        OverlayHistory history = new OverlayHistory(files);
        long seed = random.nextLong();
        for (int round = 0; round < 3; round++) {
            int salt = round;
            BlockDeviceContract.runAll(writers, writer -> {
                Random own = new Random(seed + 31L * salt + writer);
                for (int step = 0; step < 8; step++) {
                    Move move = random(own);
                    boolean shared = move == Move.ZERO || move.compareTo(Move.COMMIT) >= 0;
                    int stripe = own.nextInt(sectors / writers);
                    if (!shared || writers == 1) {
                        history.play(move, stripe * writers + writer);
                    }
                }
            });
            history.check();
            if (random.nextBoolean()) {
                history.play(random(random), 0);
            }
        }
        verify(files, history, 40);
    }

    private static Move random(Random random) {
        return OverlayHistory.MOVES.get(random.nextInt(OverlayHistory.MOVES.size()));
    }
}
