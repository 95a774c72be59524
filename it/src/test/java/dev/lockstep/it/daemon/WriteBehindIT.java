package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Fault;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.StorageDaemon;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that a job starts writeback of its target while it is still copying.
@NeedsPeers
class WriteBehindIT {
    @Test
    void the_target_file_is_written_back_early_where_supported(@TempDir Path directory) throws Exception {
        byte[] data = new byte[16 << 20];
        new Random(7).nextBytes(data);
        Path disk = Files.write(directory.resolve("disk"), data);
        Path copy = Files.write(directory.resolve("copy"), new byte[data.length]);
        try (StorageDaemon daemon = StorageDaemon.start(
                        directory,
                        StorageDaemon.OURS,
                        "--blockdev=driver=file,node-name=disk,filename=disk",
                        "--blockdev=driver=raw,node-name=copy,file.driver=file,file.filename=copy");
                Monitor monitor = daemon.monitor();
                Fault refused = Fault.inject(daemon.process().pid(), copy, "sync_file_range", "error=ENOSYS")) {
            monitor.execute("blockdev-backup", """
                {"job-id": "j", "device": "disk", "target": "copy", "sync": "full"}""");
            refused.awaitHit();
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> monitor.execute("query-jobs", "{}").isEmpty());
        }
        assertEquals(-1, Files.mismatch(disk, copy));
    }
}
