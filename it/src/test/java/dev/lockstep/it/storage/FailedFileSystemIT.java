package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/// Tests that a server outlives a file system that has shut down, as XFS does after an error of its drive.
@NeedsRoot
@Timeout(150)
class FailedFileSystemIT {
    @Test
    void a_store_to_the_mapping_log_does_not_kill_the_server(@TempDir Path directory) throws Exception {
        String store = directory.resolve("store").toString();
        String root = Files.createDirectory(directory.resolve("root")).toString();
        Path socket = directory.resolve("nbd.sock");
        RemoteOptions export = RemoteOptions.of(new NbdUri(new Address.Unix(socket), ""));
        ByteBuffer block = ByteBuffer.allocate(4096).putInt(0, 1);
        Host.run("mkfs.xfs", "-q", "-dfile,size=320m,name=" + store);
        try (Closer opened = new Closer()) {
            Host.run("mount", "-o", "loop", store, root);
            opened.add(() -> Host.run("umount", "--lazy", root));
            Tool.succeed("img", "create", "-f", "qcow2", root + "/a.qcow2", "8M");
            opened.add(Lockstep.start("nbd", "-t", "-e0", "-fqcow2", "--socket=" + socket, root + "/a.qcow2"));
            RemoteDevice client = opened.add(RemoteDevice.open(export));
            client.write(0, block.clear(), WriteFlag.NONE);

            // After the write-back, the next store causes a page fault.
            Host.run("xfs_io", "-x", "-c", "syncfs", "-c", "shutdown", root);

            assertThrows(BlockException.class, () -> client.write(0, block.clear(), WriteFlag.NONE));
            assertEquals(8 << 20, opened.add(RemoteDevice.open(export)).size());
        }
    }
}
