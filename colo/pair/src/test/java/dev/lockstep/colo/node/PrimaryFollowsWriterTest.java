package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.time.Duration;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

/// Tests `--primary-follows-writer` with members, and with events during the resync that delays the switchover.
@Slow
class PrimaryFollowsWriterTest extends LocalNodes {
    private static final int SIZE = 16 << 20;

    /// Longer than a node waits between two checks of its resync.
    private static final Duration SETTLED = Duration.ofSeconds(2);

    @Test
    void the_role_follows_after_a_restart_of_the_primary_and_a_later_switchover_stays() throws Exception {
        startVolume("a", "b");
        crash("b");
        node("a").goAlone();
        writeDuringResync("b");
        stop("a");
        start("a");
        awaitPrimary("b");

        node("b").switchover();
        write("b", 3, 512);
        assertStaysPrimary("a");
    }

    @Test
    void a_writer_that_is_deposed_during_the_resync_does_not_move_the_role() throws Exception {
        startVolume("a", "b");
        crash("b");
        node("a").goAlone();
        writeDuringResync("b");
        write("a", 3, 512);
        assertStaysPrimary("a");
    }

    @Test
    @NeedsPeers
    void the_role_goes_to_the_member_that_writes() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            startVolume("a", "b", "c");
            write("c", 1, 512);
            awaitPrimary("c");

            stop("b");
            writeDuringResync("b");
            awaitPrimary("b");
        }
    }

    @Test
    @NeedsPeers
    void a_switchover_to_another_member_during_the_resync_stays() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            startVolume("a", "b", "c");
            stop("b");
            writeDuringResync("b");
            assertEquals(Role.PRIMARY, node("a").status().role());
            node("a").switchover("c");
            assertStaysPrimary("c");
        }
    }

    @Override
    Disks disks(String host) {
        return Disks.lone(directory.resolve(host + ".raw"), "raw");
    }

    private void startVolume(String... hosts) throws Exception {
        layout = layout.andThen((_, it) -> it.primaryFollowsWriter(true).resyncRate(SIZE / 4));
        for (String host : hosts) {
            Files.write(directory.resolve(host + ".raw"), new byte[SIZE]);
        }
        start(hosts);
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
    }

    /// Changes the whole disk through the primary, starts a node, and writes through it during its resync.
    private void writeDuringResync(String host) throws Exception {
        for (String other : nodes.keySet()) {
            if (node(other).status().role() == Role.PRIMARY) {
                write(other, 1, SIZE);
            }
        }
        start(host);
        await().atMost(TIMEOUT)
                .untilAsserted(
                        () -> assertEquals(State.SYNCING, node(host).status().state()));
        await().atMost(TIMEOUT).ignoreException(BlockException.class).untilAsserted(() -> write(host, 2, 512));
    }

    private void awaitPrimary(String host) {
        await().atMost(TIMEOUT).until(() -> node(host).status().role() == Role.PRIMARY);
        awaitRunning();
    }

    private void assertStaysPrimary(String host) {
        awaitRunning();
        await().during(SETTLED)
                .atMost(SETTLED.multipliedBy(5))
                .until(() -> node(host).status().role() == Role.PRIMARY);
    }

    private void write(String host, int value, int length) throws BlockException {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        try (RemoteDevice client = open(host)) {
            client.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            client.flush();
        }
    }
}
