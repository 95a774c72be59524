package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.repagent.agent.RecordingHub.Fault;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import org.awaitility.Awaitility;
import org.awaitility.core.ConditionTimeoutException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Injects random faults into the agent, the hub and the connection. Every exact point must be a state of the
/// guest's disks, and the hub must end up in sync.
class AgentModelTest {
    private static final int DISKS = 2;

    /// Two regions, ending in a partial cluster.
    private static final int SECTORS = 12_291;

    private static final int STEPS = 1500;
    private static final int HISTORIES = Rounds.of(10);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    @Slow
    void every_exact_point_is_a_state_of_the_guests_disks() throws Exception {
        long seed = Seeds.next("AgentModelTest");
        int exact = 0;
        int equal = 0;
        for (int history = 0; history < HISTORIES; history++) {
            try (History run = new History(seed + history, Fault.NONE)) {
                run.runAllSteps();
                exact += run.hub.exactPoints.get();
                equal += run.hub.equalClusters.get();
            } catch (AssertionError | Exception e) {
                throw new AssertionError("history %d".formatted(history), e);
            }
        }
        assertTrue(exact > HISTORIES, "few exact points: " + exact);
        assertTrue(equal > 0, "no crash of an agent was followed by a comparison");
    }

    @Test
    void an_answer_that_overtakes_a_write_is_found() throws Exception {
        long seed = Seeds.next("AgentModelTest");
        assertThrows(AssertionError.class, () -> {
            for (int history = 0; history < 50; history++) {
                try (History run = new History(seed + history, Fault.ANSWERS_OVERTAKE)) {
                    run.runAllSteps();
                }
            }
        });
    }

    @Slow
    @Test
    void a_mark_that_is_missed_is_found() throws Exception {
        long seed = Seeds.next("AgentModelTest");
        assertThrows(AssertionError.class, () -> {
            for (int history = 0; history < 50; history++) {
                try (History run = new History(seed + history, Fault.NONE)) {
                    run.missesMarks = true;
                    run.runAllSteps();
                }
            }
        });
    }

    /// A disk on which some writes fail, and some of those take effect anyway.
    private static final class FailingDisk extends FilterDevice {
        private boolean fails;

        /// Whether a failing write takes effect.
        private boolean does;

        FailingDisk(BlockDevice child) {
            super(child);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            if (!fails || does) {
                super.write(offset, source, flags);
            }
            if (fails) {
                throw new BlockException(Kind.IO, "it fails on purpose");
            }
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            return !fails && super.writeNow(offset, source);
        }
    }

    private final class History implements AutoCloseable {
        private final Random random;
        private final GuestHistory guest = new GuestHistory(DISKS, SECTORS);
        private final Address address;
        private final RecordingHub hub;
        private final List<FailingDisk> disks = new ArrayList<>();
        private final List<BlockDevice> filters = new ArrayList<>();
        private final List<Gate> gates = new ArrayList<>();
        private final Path logs;
        private Agent agent;
        private boolean missesMarks;

        History(long seed, Fault fault) throws IOException {
            random = new Random(seed);
            String name = Long.toString(seed, Character.MAX_RADIX);
            address = new Address.Unix(directory.resolve(name));
            logs = directory.resolve(name + ".log");
            hub = new RecordingHub(address, guest, new Random(seed), new int[DISKS][SECTORS], fault);
            for (int disk = 0; disk < DISKS; disk++) {
                disks.add(new FailingDisk(new Gate(new MemoryDevice(SECTORS * 512L))));
            }
            startAgent();
        }

        private void startAgent() throws IOException {
            agent = new Agent(new AgentOptions("vm", address, null, null), InstantSource.system(), 256 << 10, 1);
            agent.begin();
            filters.clear();
            gates.clear();
            for (int disk = 0; disk < DISKS; disk++) {
                Path log = Path.of(logs.toString() + disk);
                filters.add(agent.protect("V" + disk, new Gate(disks.get(disk)), log));
                gates.add(new Gate(filters.getLast()));
            }
        }

        /// Stops the agent as a killed process would.
        private void kill() throws IOException {
            agent.close();
            for (Volume volume : agent.volumes()) {
                volume.log.close();
            }
        }

        private void missMark() {
            for (Volume volume : agent.volumes()) {
                long missed = volume.stale.nextSet(random.nextInt((int) volume.stale.size()));
                if (missed < volume.stale.size()) {
                    volume.stale.clear(missed);
                }
            }
        }

        void runAllSteps() throws IOException {
            for (int step = 0; step < STEPS; step++) {
                step();
                int event = random.nextInt(600);
                if (event == 0) {
                    kill();
                    startAgent();
                } else if (event == 1) {
                    guest.rest(true);
                    for (BlockDevice filter : filters) {
                        filter.close();
                    }
                    agent.close();
                    startAgent();
                    guest.rest(false);
                }
                if (missesMarks) {
                    missMark();
                }
            }
            guest.rest(true);
            try {
                Awaitility.await()
                        .pollInterval(Duration.ofMillis(5))
                        .atMost(Duration.ofSeconds(missesMarks ? 3 : 60))
                        .until(hub::hasFinalState);
            } catch (ConditionTimeoutException e) {
                throw new AssertionError("%s; %s".formatted(agent.progress(), hub), e);
            }
        }

        private void step() throws IOException {
            int disk = random.nextInt(DISKS);
            int sector = random.nextInt(SECTORS);
            int count = 1 + random.nextInt(Math.min(SECTORS - sector, random.nextInt(20) == 0 ? 2000 : 60));
            FailingDisk below = disks.get(disk);
            Gate gate = gates.get(disk);
            below.fails = random.nextInt(100) == 0;
            below.does = random.nextBoolean();
            boolean zeroes = !below.fails && random.nextInt(8) == 0;
            boolean counts = !below.fails || below.does;
            int tag = counts ? guest.step(disk, sector, count, zeroes) : Integer.MAX_VALUE;
            if (zeroes) {
                gate.zero(sector * 512L, count * 512L, WriteFlag.UNMAP);
                return;
            }
            ByteBuffer data = ByteBuffer.allocateDirect(count * 512);
            for (int i = 0; i < count; i++) {
                RecordingHub.fill(data, tag);
            }
            data.flip();
            try {
                if (random.nextBoolean() || !gate.writeNow(sector * 512L, data)) {
                    gate.write(sector * 512L, data, WriteFlag.NONE);
                }
            } catch (BlockException e) {
                if (!below.fails) {
                    throw e;
                }
            }
        }

        @Override
        public void close() throws IOException {
            guest.rest(true);
            kill();
            hub.close();
        }
    }
}
