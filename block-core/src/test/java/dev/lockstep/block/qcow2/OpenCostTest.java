package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.management.ThreadMXBean;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests that the cost of opening a large qcow2 image depends only on its L1 table.
@NeedsPeers
class OpenCostTest {
    private static final Duration OPEN_MAX = Duration.ofMillis(500);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    /// The L1 tables take 256 KiB, 128 B, 512 KiB and 32 MiB, which is the maximum.
    @ParameterizedTest
    @CsvSource({
        "cluster_size=65536, 16T, 8",
        "cluster_size=2097152, 16T, 16",
        "'cluster_size=65536,extended_l2=on', 16T, 8",
        "cluster_size=512, 127G, 200"
    })
    void opening_a_large_sparse_image_is_cheap(String options, String size, int mebibytesMax) throws Exception {
        Path image = directory.resolve("large.qcow2");
        Host.run("qemu-img", "create", "-q", "-f", "qcow2", "-o", options, image + "", size);
        openAndRead(image);
        ThreadMXBean memory = (ThreadMXBean) ManagementFactory.getThreadMXBean();
        long allocated = memory.getCurrentThreadAllocatedBytes();
        long began = memory.getCurrentThreadCpuTime();
        openAndRead(image);
        Duration took = Duration.ofNanos(memory.getCurrentThreadCpuTime() - began);
        long mebibytes = (memory.getCurrentThreadAllocatedBytes() - allocated) >> 20;
        System.out.printf("opening %s of %s: %s, %d MiB%n", size, options, took, mebibytes);
        assertTrue(took.compareTo(OPEN_MAX) < 0, () -> "it took " + took);
        assertTrue(mebibytes <= mebibytesMax, () -> "it took %d MiB".formatted(mebibytes));
    }

    /// Each command leaves the last cluster of the file incomplete. The L2 tables take 1024 reads.
    @ParameterizedTest
    @CsvSource({
        "qemu-img snapshot -c a, 16",
        "qemu-img bitmap --add $0 a #, 16",
        "qemu-io -c \"write -c 32G 64k\", 272",
        "for name in a b c d e; do qemu-img snapshot -c $name $0; done; qemu-io -c \"write -c 32G 64k\", 128"
    })
    void an_incomplete_last_cluster_does_not_make_the_open_read_all_tables(String command, int readsMax)
            throws Exception {
        Path image = directory.resolve("full.qcow2");
        String create = "qemu-img create -q -f qcow2 -o preallocation=metadata $0 32G";
        Host.run("sh", "-ec", "%s; qemu-img resize -q $0 +64k; %s $0".formatted(create, command), image + "");
        assertNotEquals(0, Files.size(image) % 65536);
        try (FileDevice file = FileDevice.open(FileOptions.of(image))) {
            FaultDevice counted = new FaultDevice(new Gate(file));
            FaultDevice.Rule reads =
                    counted.add(Fault.delay(Duration.ofNanos(1)).on(Operation.READ));
            try (Qcow2Device _ = Qcow2Device.open(new Gate(counted), null, null, Qcow2Options.DEFAULTS, false)) {
                assertTrue(reads.hits() <= readsMax, reads.hits() + " reads");
            }
        }
    }

    private static void openAndRead(Path image) throws Exception {
        try (FileDevice file = FileDevice.open(FileOptions.of(image));
                Qcow2Device device = Qcow2Device.open(new Gate(file), null, null, Qcow2Options.DEFAULTS, false)) {
            Gate gate = new Gate(device);
            List<Extent> extents = gate.extents(0, gate.size());
            assertEquals(new Extent(0, gate.size(), Extent.Kind.HOLE, 0), extents.getFirst());
            gate.read(gate.size() - 512, ByteBuffer.allocate(512));
        }
    }
}
