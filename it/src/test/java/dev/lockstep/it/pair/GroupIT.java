package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakSource;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a pair with three disks of different formats and sizes; the last size is unaligned. The guest writes each
/// number to every disk in turn, so the last number on a disk identifies its point in time.
@NeedsPeers
class GroupIT {
    private static final long SEED = Seeds.get();
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final List<String> NAMES = List.of("vda", "vdb", "vdc");
    private static final List<Long> SIZES = List.of(8L << 20, 32L << 20, (5L << 20) + 512);
    private static final int BLOCK = 4096;
    private static final int BLOCKS = 1024;

    @TempDir
    Path directory;

    private final List<Lockstep> started = new ArrayList<>();
    private final AtomicInteger acknowledged = new AtomicInteger();

    @AfterEach
    void endAll() {
        started.forEach(Lockstep::close);
    }

    @ParameterizedTest
    @ValueSource(strings = {"checkpoint"})
    @SoakSource({"latest"})
    void after_a_failover_all_disks_are_at_the_same_point_in_time(String to) throws Exception {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        Lockstep secondary = startSecondary(disks("s"), "--mode", "checkpoint", "--buffers", "ram");
        Lockstep primary = startPrimary(disks("p"), "--sync", "full", "--checkpoint-every", "0.4");
        Pair.awaitState(at("p.mon"), "running");
        List<RemoteDevice> guest = attach(primary, SIZES);
        Thread writer = Thread.ofVirtual().start(() -> write(guest));
        int enough = 300 + new Random(SEED).nextInt(2000);
        while (acknowledged.get() < enough) {
            int before = acknowledged.get();
            await().atMost(TIMEOUT)
                    .untilAsserted(() -> assertTrue(acknowledged.get() > before, () -> "writes stall: " + primary));
        }

        primary.kill9();
        writer.join();
        guest.forEach(RemoteDevice::close);
        await().atMost(TIMEOUT).until(() -> !receivesHeartbeats());
        Tool.succeed("colo", "failover", "--to", to, "--monitor", at("s.mon"));

        List<RemoteDevice> disks = attach(secondary, SIZES);
        List<Integer> reached = new ArrayList<>();
        for (RemoteDevice disk : disks) {
            reached.add(reached(disk));
            disk.close();
        }
        assertTrue(reached.get(0) - reached.get(2) <= 1, reached::toString);
        assertTrue(reached.get(0) >= reached.get(1), reached::toString);
        assertTrue(reached.get(1) >= reached.get(2), reached::toString);
        assertTrue(reached.get(0) > 0, "the checkpoint is that of the join");
        if (to.equals("latest")) {
            assertTrue(reached.get(2) >= acknowledged.get(), () -> reached + " " + acknowledged);
        }
    }

    @Test
    void disks_grown_on_both_nodes_are_resynchronised_without_an_option() throws Exception {
        List<String> near = disks("p");
        List<String> far = disks("s");
        String[] durable = {
            "--mode", "colo", "--buffers", directory.resolve("buffers").toString()
        };
        Lockstep secondary = startSecondary(far, durable);
        Lockstep primary = startPrimary(near, "--sync", "full");
        Pair.awaitState(at("p.mon"), "running");
        List<RemoteDevice> guest = attach(primary, SIZES);
        for (RemoteDevice disk : guest) {
            disk.write(0, block(7), WriteFlag.NONE);
            disk.close();
        }
        assertEquals(0, primary.terminate());
        assertEquals(0, secondary.terminate());

        for (String node : List.of("p", "s")) {
            Tool.succeed(
                    "img",
                    "resize",
                    "-f",
                    "raw",
                    directory.resolve(node + "0.raw").toString(),
                    "16M");
            Tool.succeed("img", "resize", directory.resolve(node + "1.qcow2").toString(), "40M");
        }
        // Another program modifies an image too.
        try (FileChannel file = FileChannel.open(directory.resolve("p0.raw"), StandardOpenOption.WRITE)) {
            file.write(block(9), 1 << 20);
        }
        List<Long> longer = List.of(16L << 20, 40L << 20, SIZES.getLast());
        Lockstep _ = startSecondary(far, durable);
        for (RemoteDevice disk : attach(startPrimary(near), longer)) {
            ByteBuffer found = ByteBuffer.allocate(BLOCK);
            disk.read(0, found);
            assertEquals(block(7), found.flip());
            disk.write(disk.size() - BLOCK, block(8), WriteFlag.NONE);
            disk.close();
        }
        Pair.awaitState(at("p.mon"), "running");
        Tool.succeed("colo", "verify", "--monitor", at("p.mon"));
    }

    @Test
    void disks_that_do_not_match_are_refused_with_both_lists() throws IOException {
        List<String> disks = disks("s");
        Lockstep _ = startSecondary(disks, "--mode", "colo", "--buffers", "ram");
        List<String> swapped = new ArrayList<>(disks("p"));
        swapped.add(swapped.removeFirst());
        Peer.Result refused = Lockstep.run(primary(swapped, "--sync", "full"));
        assertEquals(1, refused.exit());
        assertTrue(
                refused.errors().contains("'vm1 vda:8388608 vdb:33554432 vdc:5243392'")
                        && refused.errors().contains("'vm1 vdb:33554432 vdc:5243392 vda:8388608'"),
                refused::errors);
    }

    /// Writes numbers until a disk fails, each to all disks in turn.
    private void write(List<RemoteDevice> disks) {
        try {
            for (int number = 1; ; number++) {
                for (RemoteDevice disk : disks) {
                    long offset = (long) (number % BLOCKS) * BLOCK;
                    disk.write(offset, block(number), WriteFlag.NONE);
                }
                acknowledged.set(number);
            }
        } catch (BlockException _) {
            // The primary is gone.
        }
    }

    private static ByteBuffer block(int number) {
        byte[] bytes = new byte[BLOCK];
        Arrays.fill(bytes, (byte) number);
        return ByteBuffer.wrap(bytes).putInt(0, number);
    }

    /// Returns the last number on a disk, which must also hold all earlier ones.
    private static int reached(RemoteDevice disk) throws BlockException {
        ByteBuffer content = ByteBuffer.allocate(BLOCKS * BLOCK);
        disk.read(0, content);
        int last = 0;
        for (int block = 0; block < BLOCKS; block++) {
            last = Math.max(last, content.getInt(block * BLOCK));
        }
        for (int number = Math.max(1, last - BLOCKS + 1); number <= last; number++) {
            byte[] found = new byte[BLOCK];
            content.get(number % BLOCKS * BLOCK, found);
            assertArrayEquals(block(number).array(), found, "block of " + number + " of " + last);
        }
        return last;
    }

    private boolean receivesHeartbeats() {
        return Pair.status(at("s.mon")).path("peer").path("connected").asBoolean();
    }

    private static List<RemoteDevice> attach(Lockstep node, List<Long> sizes) throws BlockException {
        List<RemoteDevice> disks = new ArrayList<>();
        for (String uri : node.uri().split(" ", -1)) {
            disks.add(RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri))));
        }
        assertEquals(sizes, disks.stream().map(RemoteDevice::size).toList());
        return disks;
    }

    /// Creates a node's disks and returns the options that name them.
    private List<String> disks(String node) throws IOException {
        List<String> options = new ArrayList<>();
        for (int index = 0; index < NAMES.size(); index++) {
            String format = index == 1 ? "qcow2" : "raw";
            Path file = directory.resolve(node + index + "." + format);
            if (index == 1) {
                String size = SIZES.get(index).toString();
                Peer.run("qemu-img", "create", "-q", "-f", format, file.toString(), size)
                        .expectSuccess();
            } else {
                try (RandomAccessFile disk = new RandomAccessFile(file.toFile(), "rw")) {
                    disk.setLength(SIZES.get(index));
                }
            }
            options.add("--disk=" + NAMES.get(index) + "=" + file + " -f " + format);
        }
        return options;
    }

    private Lockstep startSecondary(List<String> disks, String... buffers) {
        List<String> command = new ArrayList<>(List.of("--listen", at("s.target")));
        command.addAll(List.of(buffers));
        return start(command("secondary", "s", disks, command.toArray(String[]::new)));
    }

    private Lockstep startPrimary(List<String> disks, String... more) {
        return start(primary(disks, more));
    }

    private String[] primary(List<String> disks, String... more) {
        List<String> command = new ArrayList<>(List.of(more));
        command.addAll(List.of(
                "--secondary",
                "nbd+unix:///vm1?socket=" + directory.resolve("s.target"),
                "--secondary-monitor",
                at("s.mon")));
        return command("primary", "p", disks, command.toArray(String[]::new));
    }

    private String[] command(String role, String node, List<String> disks, String... more) {
        List<String> command = new ArrayList<>(List.of("colo", role, "--name", "vm1", Pair.HEARTBEAT_TIMEOUT));
        disks.forEach(disk -> command.addAll(List.of(disk.split(" ", -1))));
        command.addAll(List.of("--export", at(node + ".sock"), "--monitor", at(node + ".mon")));
        command.addAll(List.of(more));
        return command.toArray(String[]::new);
    }

    private Lockstep start(String... command) {
        Lockstep node = Lockstep.start(command);
        started.add(node);
        return node;
    }

    private String at(String socket) {
        return "unix:" + directory.resolve(socket);
    }
}
