package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.VhostGuest;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Tests a Linux guest on a replicated volume that is exported as a vhost-user-blk device.
@NeedsPeers
@Isolated("boots an emulated guest")
class VhostUserPairIT {
    private static final String WRITE = "dd if=data of=/dev/vda bs=4k oflag=direct";
    private static final String COMPARE = "dd if=/dev/vda bs=4k count=4 iflag=direct | cmp - data";
    private static final String READ = "dd if=/dev/vda of=/dev/null bs=4k count=1 iflag=direct";

    /// Resets the device, as a reboot of the guest would.
    private static final String RESET =
            "(cd /sys/bus/virtio/drivers/virtio_blk; d=$(echo virtio*); echo $d >unbind; echo $d >bind)";

    @TempDir
    Path directory;

    private final List<Lockstep> started = new ArrayList<>();
    private final String[] listen = {address(), address()};
    private final String[] monitor = {address(), address()};

    private static String address() {
        return "127.0.0.1:" + Ports.free();
    }

    @AfterEach
    void stop() {
        started.forEach(Lockstep::close);
    }

    private Lockstep start(String... arguments) {
        started.add(Lockstep.start(arguments));
        return started.getLast();
    }

    private Lockstep startNode(int host) throws IOException {
        Path config = directory.resolve(host + ".pair");
        Peer.run("truncate", "-s", ">16M", config + ".raw").expectSuccess();
        Files.writeString(config, """
            name = vm1
            disk = %1$s.raw
            format = raw
            mode = checkpoint
            checkpoint-every = 3600
            buffers = ram
            heartbeat-timeout = 12
            export = unix:%1$s.nbd
            vhost-user-blk = %2$s
            listen = %3$s
            monitor = %4$s
            peer = %5$s
            peer-monitor = %6$s
            """.formatted(
                        config, socket(host), listen[host], monitor[host], listen[1 - host], monitor[1 - host]));
        return start("colo", "node", "--config", config.toString());
    }

    private Path socket(int host) {
        return directory.resolve(host + ".vhost");
    }

    private void awaitPair(int primary) {
        await().atMost(VhostGuest.TIMEOUT)
                .until(() ->
                        Pair.status(monitor[primary]).path("role").asString().equals("primary"));
        Pair.awaitState(monitor[0], "running");
        Pair.awaitState(monitor[1], "running");
    }

    private static void writeNewData(VhostGuest guest) {
        guest.run("dd if=/dev/urandom of=data bs=4k count=4 && " + WRITE);
    }

    @Test
    void a_guest_gets_errors_only_for_lost_writes_and_lost_ownership() throws IOException {
        Lockstep first = startNode(0);
        Lockstep second = startNode(1);
        Tool.succeed("colo", "promote", "--monitor", monitor[0]);
        awaitPair(0);
        try (VhostGuest guest = new VhostGuest(socket(0), 1)) {
            // While the device is open, the guest does not flush it.
            guest.run("exec 7</dev/vda");
            writeNewData(guest);
            first.kill9();
            first = startNode(0);
            guest.run(COMPARE);

            // From here on, the guest's node forwards.
            awaitPair(0);
            Tool.succeed("colo", "switchover", "--monitor", monitor[0]);
            awaitPair(1);
            Tool.succeed("colo", "resize", "--monitor", monitor[1], "32M");
            await().atMost(VhostGuest.TIMEOUT)
                    .until(() -> guest.run("cat /sys/block/vda/size").equals("65536"));
            awaitPair(1);
            guest.run("dd if=data of=/dev/vda bs=1M seek=31 oflag=direct");
            writeNewData(guest);

            // The rollback drops that write. A restart of the node must not hide the loss.
            second.kill9();
            Tool.succeed("colo", "failover", "--monitor", monitor[0], "--to", "checkpoint");
            assertFalse(guest.succeeds(READ));
            first.kill9();
            first = startNode(0);
            assertFalse(guest.succeeds(WRITE));
            guest.run("exec 7<&-; " + RESET + "; exec 7</dev/vda; " + READ);
            assertFalse(guest.succeeds(COMPARE));

            // A primary without a peer loses nothing either, because the host's page cache survives.
            writeNewData(guest);
            first.kill9();
            first = startNode(0);
            guest.run(COMPARE);

            start(
                    "colo",
                    "attach",
                    "--config",
                    directory + "/0.pair",
                    "--export",
                    "unix:" + directory + "/2.nbd",
                    "--vhost-user-blk",
                    "vm1=" + socket(2));
            guest.migrateTo(socket(2));
            writeNewData(guest);
            VhostGuest.runLibblkio(socket(0), "write -P 7 1M 2M", "read -P 7 1M 2M");
            assertFalse(guest.succeeds(WRITE), first::errors);
            guest.run(COMPARE);
        }
    }
}
