package dev.lockstep.colo.secondary;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Standing;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.Test;

/// Cuts the power to a secondary's disk, state record and durable buffers at arbitrary points, including during a
/// failover. After a restart it must hold exactly the last checkpoint plus its own guest's flushed writes.
@Slow
class StackCrashTest implements SecondaryStack.Listener {
    private static final int SECTOR = SECTOR_BYTES;

    /// Slightly more than three clusters.
    private static final int SIZE = 3 * Layers.CLUSTER_BYTES + 3 * SECTOR;

    /// The maximum number of crash states between two syncs.
    private static final int STATES_MAX = 6;

    private final Map<Long, GuestHistory> histories = new HashMap<>();
    private long states;
    private long committing;

    @Override
    public void guestWrites() {}

    @Override
    public void targetFailed(BlockException cause) {}

    @Override
    public void buffersFilling(long bufferedBytes, long limitBytes) {}

    @Test
    void after_any_power_cut_a_secondary_holds_exactly_its_last_checkpoint() throws Exception {
        Random seeds = new Random(Seeds.next("StackCrashTest"));
        IntPredicate more = Rounds.atLeast(6);
        int count = 0;
        for (; more.test(count); count++) {
            long seed = seeds.nextLong();
            try {
                checkCrashes(new Random(seed), count % 2 == 0);
            } catch (AssertionError | Exception e) {
                throw new AssertionError("seed " + seed, e);
            }
        }
        System.out.printf(
                "StackCrashTest: %d histories, %d states, %d of them in a failover%n", count, states, committing);
        assertTrue(states > 50L * count, "hardly any states");
        assertTrue(committing > 5L * count, "hardly any in a failover");
    }

    private void checkCrashes(Random random, boolean alone) throws Exception {
        CrashingHost host = CrashingHost.fresh(BlockDeviceContract.randomBytes(random, SIZE));
        SecondaryStack stack = stack(host, host.openBuffers());
        histories.clear();
        checkpoint(host, stack, 1);
        Gate target = stack.openTarget(true);
        for (long epoch = 1; epoch < 4; epoch++) {
            for (int step = random.nextInt(6); step >= 0; step--) {
                primaryStep(target, random);
                if (!alone) {
                    guestSteps(host, stack, epoch, random, 2);
                }
            }
            if (epoch < 3) {
                checkpoint(host, stack, epoch + 1);
            }
        }
        failOver(host, stack, random);
        host.crashes().verifyEach(random, STATES_MAX, this::verify);
    }

    private SecondaryStack stack(CrashingHost host, DurableBuffers buffers) {
        return new SecondaryStack(
                new Gate(host.disk()), new GuestGate(host.disk()), buffers, Long.MAX_VALUE, this, it -> it);
    }

    /// Takes a checkpoint in the state machine's order, so that the stored record always names existing buffers.
    private void checkpoint(CrashingHost host, SecondaryStack stack, long epoch) throws BlockException {
        stack.guest().hold();
        stack.drain(Optional.of(CrashingHost.checkpoint(epoch)));
        histories.put(epoch, new GuestHistory(host.diskContents()));
        host.store(Standing.FOLLOWING, epoch);
        stack.swapBuffers();
        stack.resume();
    }

    /// Fails over to the checkpoint while the guest keeps running.
    private void failOver(CrashingHost host, SecondaryStack stack, Random random) throws Exception {
        stack.fence(stack.closeTarget("failover"));
        host.store(Standing.FAILING_OVER, 3);
        stack.guest().serve(stack.requireBuffers().beginCommit((_, _) -> fail()));
        // Writes from now on converge while all buffers are still present.
        guestSteps(host, stack, 3, random, 4);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> commit = threads.submit(() -> {
                stack.requireBuffers().commit((_, _) -> {});
                return null;
            });
            guestSteps(host, stack, 3, random, 8);
            commit.get();
        }
        guestSteps(host, stack, 3, random, 4);
        host.store(Standing.PROMOTED, 3);
        guestSteps(host, stack, 3, random, 2);
        stack.requireBuffers().settle();
        // The buffers' space is released in the background.
        await().until(host::hasNothingBuffered);
        guestSteps(host, stack, 3, random, 4);
    }

    /// A small write is deferred; the other requests drain the deferred ones.
    private static void primaryStep(Gate target, Random random) throws BlockException {
        int offset = random.nextInt(SIZE / SECTOR) * SECTOR;
        switch (random.nextInt(8)) {
            case 0 -> target.zero(offset, Math.min(SIZE - offset, 20 * SECTOR), WriteFlag.UNMAP);
            case 1 -> target.flush();
            case 2 -> target.write(offset, ByteBuffer.wrap(sector(random)), WriteFlag.DURABLE);
            default -> target.write(offset, ByteBuffer.wrap(sector(random)), WriteFlag.NONE);
        }
    }

    private static byte[] sector(Random random) {
        return BlockDeviceContract.randomBytes(random, SECTOR);
    }

    private void guestSteps(CrashingHost host, SecondaryStack stack, long epoch, Random random, int steps)
            throws BlockException {
        GuestHistory guest = history(epoch);
        for (int step = 0; step < steps; step++) {
            long began = host.tick();
            if (random.nextInt(3) == 0) {
                stack.guest().gate().flush();
                guest.flushed(began, host.tick());
                continue;
            }
            boolean durable = random.nextInt(4) == 0;
            int offset = random.nextInt(SIZE / SECTOR) * SECTOR;
            byte[] bytes = sector(random);
            stack.guest().gate().write(offset, ByteBuffer.wrap(bytes), durable ? WriteFlag.DURABLE : WriteFlag.NONE);
            guest.changed(began, host.tick(), offset, bytes, durable);
        }
    }

    private GuestHistory history(long epoch) {
        return Objects.requireNonNull(histories.get(epoch));
    }

    /// Restarts the host from a crash state and verifies its data.
    private void verify(CrashStates.State crash) throws Exception {
        CrashingHost host = CrashingHost.after(crash);
        states++;
        if (host.record().isEmpty()) {
            return;
        }
        DurableRecord record = host.record().get();
        GuestHistory expected = history(record.epoch());
        try {
            if (record.standing() == Standing.PROMOTED) {
                expected.checkCrashed(crash.instant(), host.diskContents());
                return;
            }
            committing += record.standing() == Standing.FAILING_OVER ? 1 : 0;
            DurableBuffers buffers = host.openBuffers();
            assertTrue(buffers.has(record), () -> "no buffers for " + record);
            SecondaryStack stack = stack(host, buffers);
            assertTrue(stack.requireBuffers().adopt(record));
            byte[] seen = DiskModel.read(stack.guest().gate(), 0, SIZE);
            expected.checkCrashed(crash.instant(), seen);
            stack.guest().serve(stack.requireBuffers().beginCommit((_, _) -> fail()));
            stack.requireBuffers().commit((_, _) -> {});
            stack.requireBuffers().settle();
            assertArrayEquals(seen, host.diskContents(), "what is committed");
        } catch (AssertionError e) {
            throw new AssertionError("%s at %d, %s".formatted(record.standing(), crash.instant(), crash.choice()), e);
        }
    }
}
