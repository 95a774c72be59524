package dev.lockstep.block.journal;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.journal.SnapshotHistory.CLUSTER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.filter.ResizableFilter;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks the snapshots in the states that a power failure can leave.
@Slow
class SnapshotCrashTest {
    private static final int STEPS = 30;

    /// The crash states tried between each two syncs.
    private static final int CRASHES = 4;

    /// What a snapshot holds, and the instants between which it must exist and after which it must not.
    private static final class Life {
        byte[] contents = new byte[0];
        long durable = Long.MAX_VALUE;
        long deleting = Long.MAX_VALUE;
        long deleted = Long.MAX_VALUE;
    }

    private final Map<String, Life> lives = new HashMap<>();
    private boolean isFull;

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_durable_snapshot_reads_the_same_after_any_crash(boolean fillsUp) {
        Random seeds = new Random(Seeds.next("SnapshotCrashTest" + fillsUp));
        for (int count = 0; count < Rounds.of(1); count++) {
            long seed = seeds.nextLong();
            try {
                checkCrashes(new Random(seed), fillsUp);
            } catch (Exception | AssertionError e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
    }

    private void checkCrashes(Random random, boolean fillsUp) throws Exception {
        lives.clear();
        byte[] initial = new byte[16 * CLUSTER + 512];
        random.nextBytes(initial);
        RecordedDirectory directory = new RecordedDirectory(List.of(initial), file -> filling(file, random));
        SnapshotHistory history = new SnapshotHistory(directory, directory.open("image-0"), SpaceGuard.NONE, random);
        for (int step = 0; step < STEPS; step++) {
            isFull = fillsUp && step > 0;
            try {
                step(history, directory, "s" + step, step == 0 ? 0 : random.nextInt(10));
            } catch (BlockException e) {
                assertEquals(BlockException.Kind.NO_SPACE, e.kind(), e.getMessage());
            }
        }
        isFull = false;
        long _ = directory.crashes().verifyEach(random, CRASHES, crash -> check(directory, crash, random));
    }

    private void step(SnapshotHistory history, RecordedDirectory directory, String id, int kind) throws BlockException {
        if (kind < 2) {
            history.device.prepare(id);
            history.change();
            history.cut(id);
            Life life = new Life();
            life.contents = Objects.requireNonNull(history.expected.get(id));
            lives.put(id, life);
            history.change();
            history.device.makeDurable(id);
            life.durable = directory.tick();
        } else if (kind == 2 && !history.expected.isEmpty()) {
            String victim = history.any();
            Life life = Objects.requireNonNull(lives.get(victim));
            life.deleting = Math.min(life.deleting, directory.tick());
            history.delete(victim);
            life.deleted = directory.tick();
        } else if (kind == 3) {
            history.device.flush();
        } else {
            history.change();
        }
    }

    /// Lets some writes store only their first half. One within a sector stores nothing, because a file system
    /// allocates whole blocks.
    private BlockDevice filling(BlockDevice file, Random random) {
        return new ResizableFilter(file) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (isFull && random.nextInt(8) == 0) {
                    if (offset % SECTOR_BYTES + source.remaining() > SECTOR_BYTES) {
                        child.write(offset, source.slice(source.position(), source.remaining() / 2), flags);
                    }
                    throw new BlockException(BlockException.Kind.NO_SPACE, "full");
                }
                child.write(offset, source, flags);
            }
        };
    }

    private void check(RecordedDirectory before, CrashStates.State crash, Random random) throws Exception {
        RecordedDirectory after = RecordedDirectory.after(before, crash, random);
        try (SnapshotDevice device = SnapshotHistory.open(after, after.open("image-0"), SpaceGuard.NONE)) {
            List<String> ids = device.list().stream().map(Snapshot::id).toList();
            lives.forEach((id, life) -> {
                boolean isRequired = life.durable < crash.instant() && crash.instant() < life.deleting;
                assertTrue(ids.contains(id) || !isRequired, () -> id + " is lost in " + crash.choice());
                assertFalse(ids.contains(id) && life.deleted < crash.instant(), id + " is back");
            });
            // The snapshots must also survive the writes after the restart.
            device.zero(0, device.size() / 2, WriteFlag.NONE);
            for (Snapshot snapshot : device.list()) {
                assertTrue(snapshot.isIntact(), () -> snapshot + " in " + crash.choice());
                SnapshotHistory.check(device, snapshot.id(), Objects.requireNonNull(lives.get(snapshot.id())).contents);
            }
        }
    }
}
