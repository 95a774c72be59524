package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.it.VhostGuest;
import java.io.IOException;
import java.nio.file.Path;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Tests the daemon's vhost-user-blk export with libblkio and with a Linux guest in QEMU.
@NeedsPeers
@Isolated("boots an emulated guest")
class VhostUserIT {
    /// Rewrites a file and reads it back from the device, until the file `stop` exists.
    private static final String WRITER = """
        writer() {
          while [ ! -e stop ]; do
            dd if=/dev/urandom of=$1 bs=64k count=2 status=none
            dd if=$1 of=/mnt/$1 bs=8k oflag=direct conv=fsync status=none
            dd if=/mnt/$1 bs=128k iflag=direct status=none | cmp - $1
            echo >>rounds
          done
        }""";

    @TempDir
    Path directory;

    @BeforeEach
    void createDisk() {
        Peer.run("truncate", "-s", "64M", directory + "/disk.raw").expectSuccess();
    }

    private StorageDaemon start() throws IOException {
        String export = "vhost-user-blk,id=%1$s,node-name=d,writable=on,num-queues=2,addr.type=unix,addr.path=%1$s";
        return StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev",
                "file,node-name=d,filename=disk.raw,discard=unmap",
                "--export",
                export.formatted("a"),
                "--export",
                export.formatted("b"));
    }

    @Test
    void libblkio_reads_writes_zeroes_and_discards() throws IOException {
        try (StorageDaemon _ = start()) {
            VhostGuest.runLibblkio(
                    directory.resolve("a"),
                    "write -P 7 1M 5M",
                    "write -z 2M 1M",
                    "discard 5M 1M",
                    "flush",
                    "read -P 7 1M 1M",
                    "read -P 0 2M 1M");
        }
        Guest.run(directory + "/disk.raw", "read -P 7 1M 1M", "read -P 0 2M 1M", "read -P 7 3M 2M", "read -P 0 5M 1M");
    }

    @Test
    void a_guest_keeps_writing_through_a_kill_a_resize_and_a_live_migration() throws IOException {
        try (StorageDaemon first = start();
                VhostGuest guest = new VhostGuest(directory.resolve("a"), 2)) {
            assertEquals("write back", guest.run("cat /sys/block/vda/queue/write_cache"));
            assertEquals("0 1", guest.run("echo $(ls /sys/block/vda/mq)"));
            guest.run("mkfs.ext4 -q -b 4096 /dev/vda && mount -t ext4 /dev/vda /mnt");
            guest.run(WRITER);
            guest.run(": >errors; : >rounds; for name in x y z; do writer $name >>errors 2>&1 & done");
            awaitWrites(guest);

            first.kill9();
            try (StorageDaemon second = start();
                    Monitor monitor = second.monitor()) {
                awaitWrites(guest);
                monitor.execute("block_resize", "{\"node-name\": \"d\", \"size\": %d}".formatted(128 << 20));
                await().atMost(VhostGuest.TIMEOUT)
                        .until(() -> guest.run("cat /sys/block/vda/size").equals("262144"));

                guest.migrateTo(directory.resolve("b"));
                awaitWrites(guest);
                assertEquals("", guest.run("touch stop; wait; cat errors"));
                guest.run("fstrim /mnt && umount /mnt && e2fsck -fn /dev/vda");
                assertEquals("", guest.run("dmesg | grep 'I/O error' || true"));
                assertTrue(monitor.execute("query-blockstats", "{}")
                                .at("/1/stats/unmap_operations")
                                .asLong()
                        > 0);
            }
        }
    }

    private static void awaitWrites(VhostGuest guest) {
        guest.run(": >rounds; until [ $(wc -l <rounds) -ge 4 ]; do sleep 0.1; done");
    }
}
