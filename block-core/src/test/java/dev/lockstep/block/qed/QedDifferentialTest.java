package dev.lockstep.block.qed;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.function.IntPredicate;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Applies the same operations with Lockstep and with qemu-io to QED images created by either, and compares
/// the results.
@NeedsPeers
class QedDifferentialTest {

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    /// An operation that both Lockstep and qemu-io can apply.
    ///
    /// @param value the fill byte; 0 means a write-zeroes request
    private record Operation(long offset, int length, int value) {
        static Operation random(Random random, Geometry geometry) {
            int grain = List.of(1, 512, geometry.clusterSize()).get(random.nextInt(3));
            int offset = random.nextInt(geometry.size()) / grain * grain;
            int length = 1 + random.nextInt(Math.min(300_000, 4 * geometry.clusterSize()));
            length = Math.min(geometry.size() - offset, (length + grain - 1) / grain * grain);
            // On a partial write to a zero cluster, QEMU 7.2 fills the rest from the backing file.
            boolean zero = geometry.backingBytes() == 0 && random.nextInt(3) == 0;
            int value = zero ? 0 : 1 + random.nextInt(255);
            return new Operation(offset, length, value);
        }

        void apply(Gate gate) throws Exception {
            if (value == 0) {
                gate.zero(offset, length, WriteFlag.UNMAP);
            } else {
                byte[] bytes = new byte[length];
                Arrays.fill(bytes, (byte) value);
                gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            }
        }

        String command() {
            String how = value == 0 ? "-z -u" : "-P " + value;
            return "write -q %s %d %d".formatted(how, offset, length);
        }
    }

    @Test
    void random_operations_on_random_images_match_qemu_io() throws Exception {
        Random seeds = new Random(Seeds.next("QedDifferentialTest"));
        IntPredicate more = Rounds.atLeast(10);
        int rounds = 0;
        for (; more.test(rounds); rounds++) {
            long seed = seeds.nextLong();
            Random random = new Random(seed);
            Geometry geometry = Geometry.random(random);
            List<Operation> operations = Stream.generate(() -> Operation.random(random, geometry))
                    .limit(40)
                    .toList();
            try {
                compare(geometry, operations);
            } catch (AssertionError | Exception e) {
                throw new AssertionError("seed %d, %s, %s".formatted(seed, geometry, operations), e);
            }
        }
        System.out.println("QedDifferentialTest: %d images".formatted(rounds));
    }

    private void compare(Geometry geometry, List<Operation> operations) throws Exception {
        Path ours = directory.resolve("ours.qed");
        Path theirs = directory.resolve("theirs.qed");
        geometry.create(theirs);
        Files.write(ours, geometry.made());
        int half = operations.size() / 2;
        applyOurs(geometry, ours, operations.subList(0, half));
        applyTheirs(theirs, operations.subList(0, half));
        verify(geometry, ours, theirs);
        // Each implementation continues on the image that the other wrote.
        applyOurs(geometry, theirs, operations.subList(half, operations.size()));
        applyTheirs(ours, operations.subList(half, operations.size()));
        verify(geometry, theirs, ours);
    }

    private static void applyOurs(Geometry geometry, Path image, List<Operation> operations) throws Exception {
        try (FileDevice file = FileDevice.open(FileOptions.of(image));
                QedDevice device = QedDevice.open(new Gate(file), geometry.below(), false)) {
            Gate gate = new Gate(device);
            for (Operation operation : operations) {
                operation.apply(gate);
            }
        }
    }

    private static void applyTheirs(Path image, List<Operation> operations) throws Exception {
        List<String> command = new ArrayList<>(List.of("qemu-io", "-d", "unmap", "-f", "qed"));
        operations.forEach(each -> command.addAll(List.of("-c", each.command())));
        command.add(image.toString());
        assertEquals("", Host.run(command.toArray(String[]::new)), "output of qemu-io");
    }

    private static void verify(Geometry geometry, Path ours, Path theirs) throws Exception {
        for (Path each : List.of(ours, theirs)) {
            Host.Outcome check = Host.outcome("qemu-img", "check", each.toString());
            assertEquals(0, check.status(), check.output());
        }
        assertArrayEquals(read(geometry, theirs), read(geometry, ours), "what a guest finds");
        Host.run("qemu-img", "compare", ours.toString(), theirs.toString());
    }

    private static byte[] read(Geometry geometry, Path image) throws Exception {
        try (FileDevice file = FileDevice.open(FileOptions.of(image).asReadOnly());
                QedDevice device = QedDevice.open(Gate.readOnly(file), geometry.below(), true)) {
            return DiskModel.read(device, 0, geometry.size());
        }
    }
}
