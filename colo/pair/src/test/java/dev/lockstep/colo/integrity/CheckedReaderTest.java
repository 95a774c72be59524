package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.store.StateFiles;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.node.ObjectNode;

/// Tests what the monitor's users read from a member's local disk, whose first block is damaged.
class CheckedReaderTest {
    private static final int SIZE = 1 << 20;

    @TempDir
    Path directory;

    private final ColoMonitor monitor = new ColoMonitor(() -> {
        throw new UnsupportedOperationException();
    });
    private PairNodes nodes;
    private StateFile stateFile;
    private NodeChecksums checksums;

    @BeforeEach
    void open() throws IOException {
        Disks disks = new Disks(List.of(disk("boot"), disk("data")));
        Path state = directory.resolve("state");
        nodes = new PairNodes(monitor.daemon(), "vm1", disks);
        stateFile = StateFiles.open(state, disks);
        checksums = new NodeChecksums(
                new NodeChecksums.Settings(state, true, false, false), nodes, stateFile, List::of, _ -> {});
        checksums.start(_ -> {});
        checksums.disk().write(0, ByteBuffer.allocate(2 * BLOCK_BYTES).put(BLOCK_BYTES, (byte) 1), WriteFlag.NONE);
        checksums.device().orElseThrow().adopt(0, 2 * SIZE);
        nodes.disk().write(0, ByteBuffer.wrap(new byte[] {9}), WriteFlag.NONE);
        Gate _ = nodes.serve(checksums.disk(), null, null);
    }

    @AfterEach
    void close() throws IOException {
        monitor.close();
        checksums.close();
        nodes.close();
        stateFile.close();
    }

    private Disks.Disk disk(String name) throws IOException {
        return new Disks.Disk(
                name, Files.write(directory.resolve(name), new byte[SIZE]).toString(), "raw");
    }

    private void run(String command, String arguments) throws IOException, InterruptedException {
        monitor.execute(command, (ObjectNode) Json.parse(arguments.replace('\'', '"')));
    }

    private void assertChecked(String name) throws BlockException {
        BlockDevice device =
                Objects.requireNonNull(monitor.daemon().graph().node(name)).device();
        assertFalse(BadBlock.tryRead(device::read, 0, ByteBuffer.allocate(BLOCK_BYTES)), name);
        assertEquals(1, DiskModel.read(device, BLOCK_BYTES, 1)[0], name);
    }

    @Test
    void a_node_above_a_local_disk_reads_checked_data() throws Exception {
        run("blockdev-add", "{'driver':'raw','node-name':'all','file':'secondary-disk'}");
        run("blockdev-add", "{'driver':'raw','node-name':'one','file':'boot','read-only':true}");
        assertChecked("all");
        assertChecked("one");

        nodes.renewDisk();
        run("blockdev-add", "{'driver':'raw','node-name':'later','file':'boot'}");
        assertChecked("one");
        assertChecked("later");
        for (String name : List.of("all", "one", "later")) {
            run("blockdev-del", "{'node-name':'%s'}".formatted(name));
        }
    }

    @Test
    void a_node_above_a_resized_disk_reads_checked_data() throws Exception {
        assertFalse(BadBlock.tryRead(checksums.disk()::read, 0, ByteBuffer.allocate(1)));
        nodes.retire();
        checksums.resize("data", 2 * SIZE);
        run("blockdev-add", "{'driver':'raw','node-name':'all','file':'secondary-disk'}");
        assertChecked("all");
    }

    @Test
    void an_export_and_qemu_io_read_checked_data() throws Exception {
        run("human-monitor-command", "{'command-line':'qemu-io boot \\'read -q 0 512\\''}");
        assertTrue(checksums.device().orElseThrow().isBad(0));

        Path socket = directory.resolve("nbd");
        run("nbd-server-start", "{'addr':{'type':'unix','data':{'path':'%s'}}}".formatted(socket));
        run("nbd-server-add", "{'device':'boot'}");
        try (RemoteDevice export =
                RemoteDevice.open(RemoteOptions.of(NbdUri.parse("nbd+unix:///boot?socket=" + socket)))) {
            assertThrows(BlockException.class, () -> DiskModel.read(export, 0, BLOCK_BYTES));
            assertEquals(1, DiskModel.read(export, BLOCK_BYTES, BLOCK_BYTES)[0]);
        }
    }

    @Test
    void jobs_and_quorums_on_a_local_disk_are_rejected() throws Exception {
        run("blockdev-add", "{'driver':'null-co','node-name':'copy','size':%d}".formatted(SIZE));
        for (String job : List.of("blockdev-backup", "blockdev-mirror")) {
            assertRejected(
                    job, "{'job-id':'j','device':'boot','target':'copy','sync':'full'}", "does not allow changes");
        }
        assertRejected(
                "blockdev-add",
                "{'driver':'quorum','node-name':'q','read-only':true,'vote-threshold':1,'children':['boot']}",
                "Permission conflict");
    }

    private void assertRejected(String command, String arguments, String reason) {
        String error = String.valueOf(assertThrows(BlockException.class, () -> run(command, arguments))
                .getMessage());
        assertTrue(error.contains(reason), error);
    }
}
