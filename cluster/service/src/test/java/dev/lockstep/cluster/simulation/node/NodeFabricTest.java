package dev.lockstep.cluster.simulation.node;

import static dev.lockstep.cluster.simulation.node.World.HOSTS;
import static dev.lockstep.cluster.simulation.node.World.SIZE;
import static dev.lockstep.cluster.simulation.node.World.await;
import static dev.lockstep.cluster.simulation.node.World.member;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.pool.CloneOverlay;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Uses the simulated nodes as the cluster's service does, on the hosts a to d.
final class NodeFabricTest {
    private static final int SEEDS = Integer.getInteger("seeds", 5);
    private static final int BLOCK = Image.BLOCK_BYTES;

    private final Path directory;

    NodeFabricTest(@TempDir Path directory) {
        this.directory = directory;
    }

    private interface History {
        void run(World world) throws IOException, InterruptedException;
    }

    private List<String> simulate(long seed, History history) {
        List<String> trace = new ArrayList<>();
        try {
            Simulator.run(seed, trace::add, () -> {
                history.run(new World(Files.createTempDirectory(directory, "pools")));
            });
        } catch (AssertionError e) {
            throw new AssertionError(e.getMessage() + "\n" + String.join("\n", trace), e);
        }
        return trace;
    }

    private void forEachSeed(History history) {
        for (int seed = 1; seed <= SEEDS; seed++) {
            List<String> _ = simulate(seed, history);
        }
    }

    @Test
    void flushedWritesSurviveTheLossOfThePrimary() {
        forEachSeed(world -> {
            world.create("v", "a", "b", "c");
            BlockDevice client = world.open("d", "v");
            write(client, 0, 1);
            world.powerOff("a");
            write(client, 1, 2);
            assertEquals(List.of(1, 2), List.of(read(client, 0), read(client, 1)));
            assertEquals(1, world.nodes("d").clients("v"));
            assertTrue(world.fabric.isFailing("d", Address.parse(member("a").monitor())));
            world.boot("a");
            world.startReplica("a", "v");
            world.awaitInSync("v", 3);
            assertEquals(
                    0, world.primary("v").verify(VerifyRequest.of(0, false)).differingBytes());
        });
    }

    @Test
    void aNewMemberCopiesTheDataAndTheSnapshotsAndCanRevert() {
        forEachSeed(world -> {
            world.create("v", "a", "b");
            Nonce id;
            try (BlockDevice client = world.open("a", "v")) {
                write(client, 0, 1);
                id = takeSnapshot(world);
                write(client, 0, 2);
                write(client, 1, 3);
                assertThrows(
                        IOException.class, () -> world.primary("v").snapshots().revert(id));
            }
            world.startReplica("c", "v");
            world.primary("v").addMember(member("c"));
            world.awaitInSync("v", 3);
            ReplicaSnapshots copies = world.replica("c", "v").snapshots();
            world.fabric.setDiskFull("c", true);
            copies.retain(Set.of(id), Set.of());
            await(() -> copies.error().isPresent());
            world.fabric.setDiskFull("c", false);
            await(() -> !copies.list().isEmpty());
            assertEquals(List.of(1, 0), List.of(read(copies.open(id), 0), read(copies.open(id), 1)));

            world.primary("v").switchover("c");
            world.awaitInSync("v", 3);
            world.primary("v").removeMember("a", false);
            world.nodes("a").stopReplica("v");
            assertTrue(StateFile.lineage(world.state("a", "v")).isPresent());
            Files.delete(world.state("a", "v"));
            List<String> ids = List.of(id.toString());
            assertEquals(
                    List.of(new NodeFabric.Copy("b", true, ids), new NodeFabric.Copy("c", true, ids)),
                    world.fabric.copies("id-v"));
            copies.revert(id);
            BlockDevice client = world.open("a", "v");
            assertEquals(List.of(1, 0), List.of(read(client, 0), read(client, 1)));
        });
    }

    @Test
    void aCloneReadsItsSnapshotThroughTheOverlay() {
        forEachSeed(world -> {
            world.create("v", "a");
            write(world.open("a", "v"), 0, 1);
            Nonce id = takeSnapshot(world);
            List<CloneOverlay> overlays = new ArrayList<>();
            for (String host : List.of("b", "c")) {
                Path state = world.state(host, "clone");
                overlays.add(new CloneOverlay(
                        new Pool.Replica(state.resolveSibling("disk.raw"), "raw", state),
                        world.primary("v").snapshots().open(id),
                        UnaryOperator.identity()));
                world.layers.put(host, overlays.getLast());
            }
            world.create("clone", "b", "c");
            for (CloneOverlay overlay : overlays) {
                overlay.attach();
            }
            BlockDevice client = world.open("d", "clone");
            write(client, 1, 2);
            assertEquals(1, read(client, 0));
            for (CloneOverlay overlay : overlays) {
                while (!overlay.fill(_ -> {})) {
                    assertTrue(overlay.isAttached());
                }
                overlay.detach();
            }
            world.powerOff("a");
            world.primary("clone").switchover("c");
            assertEquals(List.of(1, 2), List.of(read(client, 0), read(client, 1)));
        });
    }

    private static Nonce takeSnapshot(World world) throws IOException, InterruptedException {
        Nonce id = world.fabric.nonce();
        ReplicaSnapshots snapshots = world.primary("v").snapshots();
        snapshots.prepare(id);
        snapshots.hold(id);
        snapshots.cut(id);
        snapshots.awaitDurable(id);
        return id;
    }

    @Test
    void onlyOneHostWrites() {
        forEachSeed(world -> {
            world.create("v", "a", "b");
            BlockDevice first = world.open("b", "v");
            BlockDevice second = world.open("c", "v");
            write(first, 0, 1);
            write(second, 0, 2);
            assertEquals(
                    Kind.DENIED,
                    assertThrows(BlockException.class, () -> write(first, 0, 3)).kind());
            assertEquals(
                    Optional.of("c"), world.nodes("a").served("v").orElseThrow().writerHost());
            world.primary("v").setWriters(Set.of("d"));
            assertEquals(
                    Kind.READ_ONLY,
                    assertThrows(BlockException.class, () -> write(second, 0, 4))
                            .kind());
            world.nodes("d").setReservations(_ -> Optional.of("it is being restored"));
            assertThrows(IOException.class, () -> world.open("d", "v"));
            assertEquals(2, read(world.open("d", "v" + ClientServer.RESERVED), 0));
        });
    }

    @Slow
    @Test
    void aVolumeGrowsAndIsRepaired() {
        forEachSeed(world -> {
            world.create("v", "a", "b", "c");
            assertEquals(2 * SIZE, world.primary("v").grow("", 2 * SIZE));
            world.awaitInSync("v", 3);
            assertEquals(2 * SIZE, Files.size(world.state("c", "v").resolveSibling("disk.raw")));
            BlockDevice client = world.open("d", "v");
            write(client, 300, 1);
            world.fabric.corrupt("a", "v", 300L * BLOCK);
            assertEquals(
                    List.of(new Side.Vote(300L * BLOCK, BLOCK, true, List.of("a"))),
                    world.primary("v")
                            .verify(VerifyRequest.scrub(0, SIZE))
                            .verified()
                            .votes());
            assertEquals(1, read(client, 300));
            HOSTS.forEach(host -> world.fabric.setDiskFull(host, true));
            assertEquals(
                    Kind.NO_SPACE,
                    assertThrows(BlockException.class, () -> write(client, 0, 1))
                            .kind());
        });
    }

    @Test
    void aSupervisedClientLearnsOfLostWrites() {
        forEachSeed(world -> {
            world.create("v", "a");
            ServedVolume served = world.nodes("d").served("v").orElseThrow();
            served.setSupervised(true);
            BlockDevice client = world.open("d", "v");
            client.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            assertFalse(served.hasLostWrites());
            world.powerOff("a");
            world.boot("a");
            world.startReplica("a", "v");
            assertThrows(BlockException.class, client::flush);
            assertTrue(served.hasLostWrites());
        });
    }

    @Test
    void aMemberIsPromotedInAnEmptyEtcdOnlyIfThatIsTrusted() {
        forEachSeed(world -> {
            world.create("v", "a", "b");
            world.powerOff("a");
            world.etcd.wipe();
            Time.sleep(Duration.ofMinutes(1));
            assertFalse(world.nodes("b").serves("v", SIZE));
            world.nodes("b").trustArbiter("v");
            Side.FailoverOutcome _ = world.replica("b", "v").failover(FailoverTo.LATEST, true);
            await(() -> world.nodes("b").serves("v", SIZE));
        });
    }

    @Slow
    @Test
    void randomFaultsLoseNoFlushedWrite() {
        forEachSeed(NodeFabricTest::writeThroughFaults);
    }

    @Slow
    @Test
    void aSeedRepeatsItsHistory() {
        assertEquals(simulate(7, NodeFabricTest::writeThroughFaults), simulate(7, NodeFabricTest::writeThroughFaults));
    }

    private static void writeThroughFaults(World world) throws IOException, InterruptedException {
        world.create("v", "a", "b", "c");
        var random = Simulator.current().random();
        BlockDevice client = world.open("d", "v");
        int[] expected = new int[8];
        for (int round = 1; round <= 8; round++) {
            String host = HOSTS.get(random.nextInt(3));
            Duration duration = Duration.ofMillis(random.nextLong(20_000));
            int kind = random.nextInt(7);
            Task<Boolean> fault = Task.start("fault", () -> {
                Time.sleep(Duration.ofMillis(random.nextLong(30)));
                world.disturb(host, kind, duration);
                return true;
            });
            for (int value = 10 * round; value < 10 * round + 4; value++) {
                int block = random.nextInt(expected.length);
                write(client, block, value);
                expected[block] = value;
            }
            boolean _ = fault.await();
            world.awaitInSync("v", 3);
        }
        for (int block = 0; block < expected.length; block++) {
            assertEquals(expected[block], read(client, block));
        }
        assertEquals(0, world.primary("v").verify(VerifyRequest.of(0, false)).differingBytes());
    }

    @Slow
    @Test
    void idleVolumesDoNothing() {
        forEachSeed(world -> {
            for (int first = 0; first < HOSTS.size(); first++) {
                world.create("v" + first, HOSTS.get(first), HOSTS.get((first + 1) % 4), HOSTS.get((first + 2) % 4));
            }
            Optional<Membership> before = world.primary("v0").membership();
            Time.sleep(Duration.ofMinutes(5));
            assertEquals(before, world.primary("v0").membership());
        });
    }

    private static void write(BlockDevice device, int block, int value) throws BlockException {
        device.write((long) block * BLOCK, ByteBuffer.allocate(Integer.BYTES).putInt(0, value), WriteFlag.NONE);
        device.flush();
    }

    private static int read(BlockDevice device, int block) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(Integer.BYTES);
        device.read((long) block * BLOCK, data);
        return data.getInt(0);
    }
}
