package dev.lockstep.block.replication;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Records;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Runs a primary and a secondary, each below a quorum, through random requests, faults, restarts and power cuts.
/// The seed fixes the steps, but not how far a background commit gets between them.
class ReplicationHistoryTest {
    /// The sectors that the guests use on each disk. Two of them share a unit of copying.
    private static final int BLOCKS = 6;

    @Test
    void no_acknowledged_write_is_lost() {
        run(Rounds.of(25), false);
    }

    @Test
    @Slow
    void no_acknowledged_write_is_lost_in_many_histories_with_hung_links() {
        run(Rounds.of(300), true);
    }

    private static void run(int histories, boolean hangs) {
        for (int index = 0; index < histories; index++) {
            long seed = Seeds.get() + index;
            History history = new History(Seeds.scrambled(seed), hangs && seed % 40 == 0);
            try {
                history.run();
            } catch (BlockException | RuntimeException | AssertionError e) {
                throw new AssertionError("-Dlockstep.seed=%d: %s after %s".formatted(seed, e, history.steps), e);
            }
        }
    }

    /// The values that each block may have now, and after a power cut.
    private static final class View {
        private final List<Set<Integer>> now = new ArrayList<>();
        private final List<Set<Integer>> durable = new ArrayList<>();

        View(List<Set<Integer>> values) {
            for (Set<Integer> each : values) {
                now.add(new HashSet<>(each));
                durable.add(new HashSet<>(each));
            }
        }

        void write(int block, int value, boolean acknowledged, boolean fua) {
            if (acknowledged) {
                now.get(block).clear();
                if (fua) {
                    durable.get(block).clear();
                }
            }
            now.get(block).add(value);
            durable.get(block).add(value);
        }

        void flush(int disk) {
            for (int block = disk * BLOCKS; block < (disk + 1) * BLOCKS; block++) {
                durable.get(block).retainAll(now.get(block));
            }
        }

        View afterPowerCut() {
            return new View(durable);
        }

        void check(String name, List<Gate> disks) throws BlockException {
            for (int block = 0; block < now.size(); block++) {
                int found = read(disks, block);
                if (!now.get(block).contains(found)) {
                    throw new AssertionError(
                            "%s reads %d in block %d, not %s".formatted(name, found, block, now.get(block)));
                }
            }
        }
    }

    private static int offset(int block) {
        return block % BLOCKS * (ColoHost.SIZE / BLOCKS);
    }

    private static int read(List<Gate> disks, int block) throws BlockException {
        return ByteBuffer.wrap(DiskModel.read(disks.get(block / BLOCKS), offset(block), 512))
                .getInt();
    }

    private static void write(List<Gate> disks, int block, int value, boolean fua) throws BlockException {
        Set<WriteFlag> flags = fua ? Set.of(WriteFlag.FUA) : WriteFlag.NONE;
        if (value == 0) {
            disks.get(block / BLOCKS).zero(offset(block), 4096, flags);
        } else {
            Records.write(
                    disks.get(block / BLOCKS),
                    offset(block),
                    ByteBuffer.allocate(512).putInt(0, value),
                    flags,
                    value);
        }
    }

    private static final class History {
        private final List<String> steps = new ArrayList<>();
        private final List<FaultDevice.Rule> holds = new ArrayList<>();
        private final ColoHost primary = new ColoHost();
        private final ColoHost secondary = new ColoHost();
        private final Random random;
        private final boolean linkHangs;
        private final int disks;
        private View ofPrimary;
        private View ofSecondary;
        private View ofTarget;
        private int lastValue;
        private boolean promoted;

        /// Whether the primary may have writes that never reached the secondary.
        private boolean linkHasFailed;

        /// Whether a drive of the secondary has had a fault since the last restart.
        private boolean faulty;

        History(Random random, boolean linkHangs) {
            this.random = random;
            this.linkHangs = linkHangs;
            disks = 1 + random.nextInt(2);
            ofPrimary = new View(Collections.nCopies(disks * BLOCKS, Set.of(0)));
            ofSecondary = new View(ofPrimary.now);
            ofTarget = new View(ofPrimary.now);
        }

        void run() throws BlockException {
            resynchronise();
            for (int step = 0; step < 70; step++) {
                step(step > 25);
                if (secondary.power.get() < 0) {
                    restartSecondary();
                }
                ofPrimary.check("the primary's guest", primary.guests);
                if (promoted || secondary.stages().stream().allMatch(Stage::isServed)) {
                    ofSecondary.check("the secondary's guest", secondary.guests);
                }
            }
            repair();
            restartSecondary();
            failOver();
            assertTrue(promoted);
            secondary.awaitCommits();
            assertEquals(Collections.nCopies(disks, Stage.COMMITTED), secondary.stages());
            ofSecondary.check("the committed target", secondary.targets);
            primary.shutDown(random);
            secondary.shutDown(random);
        }

        private void step(boolean mayFailOver) throws BlockException {
            switch (random.nextInt(mayFailOver ? 25 : 23)) {
                case 0, 1, 2, 3, 4 -> requestOfPrimary();
                case 5, 6, 7, 8, 9 -> requestOfSecondary();
                case 10, 11, 12 -> checkpoint();
                case 13 -> breakDrive(primary);
                case 14, 15 -> {
                    faulty = true;
                    breakDrive(secondary);
                }
                case 16, 17 -> repair();
                case 18 -> breakLink();
                case 19 -> {
                    secondary.power.set(random.nextInt(40) - 5L);
                    steps.add("power cut in " + secondary.power);
                }
                case 20 -> restartSecondary();
                case 21, 22 -> {
                    if (promoted) {
                        startSurvivor(true);
                        attempt("stop", () -> secondary.replication.stop(false, true));
                    } else {
                        resynchronise();
                    }
                }
                default -> {
                    if (secondary.stages().stream().allMatch(Stage::isStarted) && random.nextBoolean()) {
                        steps.add("target hangs");
                        holds.add(secondary.faults.getFirst().add(Fault.hold().on(Operation.FLUSH)));
                    }
                    failOver();
                }
            }
        }

        private boolean attempt(String step, IoAction<BlockException> call) {
            try {
                call.run();
                steps.add(step);
                return true;
            } catch (BlockException _) {
                steps.add(step + " fails");
                return false;
            }
        }

        /// Only a start after a complete commit may end the promotion, which another failover then restores.
        private void startSurvivor(boolean force) throws BlockException {
            boolean committed = secondary.stages().stream().allMatch(Stage.COMMITTED::equals);
            if (committed && (faulty || secondary.power.get() < Integer.MAX_VALUE || !holds.isEmpty())) {
                return;
            }
            if (attempt("start", () -> secondary.replication.start(Mode.SECONDARY, force))) {
                assertTrue(committed);
                secondary.replication.stop(true, false);
            }
        }

        private int nextValue() {
            return random.nextInt(8) == 0 ? 0 : ++lastValue;
        }

        private void requestOfPrimary() {
            int block = random.nextInt(disks * BLOCKS);
            int disk = block / BLOCKS;
            if (random.nextInt(4) == 0) {
                if (attempt("primary flush " + disk, primary.guests.get(disk)::flush)) {
                    ofPrimary.flush(disk);
                    if (primary.replication.problem() == null) {
                        ofTarget.flush(disk);
                    }
                }
                return;
            }
            int value = nextValue();
            boolean fua = random.nextBoolean();
            boolean done = attempt("primary " + block + "=" + value, () -> write(primary.guests, block, value, fua));
            ofPrimary.write(block, value, done, fua);
            ofTarget.write(block, value, done && primary.replication.problem() == null, fua);
        }

        private void requestOfSecondary() {
            int block = random.nextInt(disks * BLOCKS);
            int disk = block / BLOCKS;
            if (random.nextInt(4) == 0 && holds.isEmpty()) {
                if (attempt("secondary flush " + disk, secondary.guests.get(disk)::flush)) {
                    ofSecondary.flush(disk);
                }
                return;
            }
            int value = nextValue();
            boolean fua = random.nextBoolean();
            boolean done =
                    attempt("secondary " + block + "=" + value, () -> write(secondary.guests, block, value, fua));
            ofSecondary.write(block, value, done, fua);
            assertTrue(done || !promoted || isTroubled(), "the survivor's write has failed");
        }

        private boolean isTroubled() {
            return faulty || secondary.power.get() < 0;
        }

        /// The manager queries the primary only about writes that the secondary cannot know of.
        private void checkpoint() {
            if ((linkHasFailed || linkHangs) && primary.replication.problem() != null && !promoted) {
                return;
            }
            if (attempt("checkpoint", secondary.replication::checkpoint) && !promoted) {
                ofSecondary = new View(ofPrimary.now);
            }
        }

        private void breakDrive(ColoHost host) {
            String name = List.copyOf(host.drives.keySet()).get(random.nextInt(host.drives.size()));
            SimulatedDrive.Fault condition = List.of(
                            SimulatedDrive.Fault.FULL,
                            SimulatedDrive.Fault.FAILS_WRITES,
                            SimulatedDrive.Fault.FAILS_FLUSH)
                    .get(random.nextInt(3));
            steps.add((host.equals(primary) ? "primary's " : "") + name + " " + condition);
            host.drive(name).drive().set(condition);
        }

        private void breakLink() {
            linkHasFailed = true;
            steps.add("link fails");
            FaultDevice.Rule rule = primary.faults.getFirst().add(linkHangs ? Fault.hold() : Fault.error(Kind.GONE));
            requestOfPrimary();
            if (rule.hits() > 0) {
                assertNotNull(primary.replication.problem());
            }
            if (!linkHangs) {
                rule.remove();
            }
        }

        private void repair() {
            steps.add("repair");
            primary.repairDrives();
            secondary.repairDrives();
            release();
        }

        private void release() {
            holds.forEach(FaultDevice.Rule::remove);
            holds.clear();
        }

        private void failOver() {
            if (secondary.stages().contains(Stage.NO_CHECKPOINT)) {
                assertFalse(attempt("failover", () -> secondary.replication.stop(true, false)));
                if (!attempt("start", () -> secondary.replication.start(Mode.SECONDARY, true))) {
                    return;
                }
                linkHasFailed = true;
                ofSecondary = new View(ofTarget.now);
            }
            promoted |= attempt("failover", () -> secondary.replication.stop(true, false));
            if (!promoted) {
                assertTrue(isTroubled(), "the failover has failed without a fault");
                release();
            }
        }

        private void restartSecondary() throws BlockException {
            boolean hadCheckpoint = !secondary.stages().contains(Stage.NO_CHECKPOINT);
            release();
            boolean clean = secondary.shutDown(random) && !faulty;
            if (!clean) {
                ofSecondary = ofSecondary.afterPowerCut();
                ofTarget = ofTarget.afterPowerCut();
            }
            linkHasFailed = true;
            faulty = secondary.drives.values().stream()
                    .anyMatch(file -> file.drive().fault() != SimulatedDrive.Fault.NONE);
            secondary.openSecondary(disks);
            List<Stage> stages = secondary.stages();
            steps.add("restart " + stages);
            if (promoted) {
                startSurvivor(false);
                ofSecondary.check("the restarted survivor", secondary.guests);
                assertFalse(attempt("old primary", () -> write(secondary.targets, 0, -1, true)));
            } else if (stages.stream().anyMatch(Stage::isPromoted)) {
                repair();
                secondary.shutDown(random);
                secondary.openSecondary(disks);
                secondary.replication.stop(true, false);
                promoted = true;
            }
            assertFalse(stages.contains(Stage.UNKNOWN));
            assertFalse(clean && hadCheckpoint && stages.contains(Stage.NO_CHECKPOINT));
        }

        /// Restarts both hosts, the primary perhaps after a power cut, and copies its disks.
        private void resynchronise() throws BlockException {
            repair();
            if (secondary.drives.isEmpty()) {
                secondary.openSecondary(disks);
            } else {
                restartSecondary();
            }
            if (promoted) {
                return;
            }
            steps.add("resync");
            primary.power.set(random.nextBoolean() ? -1 : Long.MAX_VALUE);
            primary.shutDown(random);
            ofPrimary = ofPrimary.afterPowerCut();
            primary.openPrimary(secondary, linkHangs ? 1 : 600);
            secondary.replication.start(Mode.SECONDARY, true);
            for (int block = 0; block < disks * BLOCKS; block++) {
                if (read(primary.guests, block) != read(secondary.targets, block)) {
                    write(secondary.targets, block, read(primary.guests, block), false);
                }
            }
            secondary.replication.checkpoint();
            primary.replication.start(Mode.PRIMARY, false);
            ofSecondary = new View(ofPrimary.now);
            ofTarget = new View(ofPrimary.now);
            linkHasFailed = false;
        }
    }
}
