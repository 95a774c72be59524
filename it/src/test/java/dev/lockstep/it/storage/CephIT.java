package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.io.TempDir;

/// Tests disks in a real Ceph cluster with one monitor and two OSDs. The last test kills the OSDs in turn.
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
@NeedsRoot
class CephIT extends StoredDisks {
    @BeforeAll
    void start(@TempDir Path scratch) {
        start("ceph", scratch);
    }

    @Override
    String name(String image) {
        return "rbd:rbd/%s:id=guest:conf=%s/ceph.conf".formatted(image, directory);
    }

    @Test
    void a_snapshot_is_read() {
        ours("img", "create", "-q", "-f", "raw", name("customer/disk"), "64M");
        ours("io", "-f", "raw", "-c", "write -P 9 6M 1M", name("customer/disk"));
        net.run("rbd", "-c", directory + "/ceph.conf", "snap", "create", "rbd/customer/disk@then")
                .expectSuccess();
        ours("io", "-f", "raw", "-c", "write -P 8 6M 1M", name("customer/disk"));
        ours("io", "-f", "raw", "-r", "-c", "read -P 9 6M 1M", name("customer/disk@then"));
    }

    private String[] rbd(String arguments) {
        return "rbd -c %s/ceph.conf %s".formatted(directory, arguments).split(" ", -1);
    }

    @Test
    void an_image_cannot_be_removed_while_it_is_read() {
        net.run(rbd("create --size 1M rbd/watched")).expectSuccess();
        Path socket = directory.resolve("reader");
        String[] reader = net.lockstep("nbd", "-t", "-r", "-f", "raw", "-k", socket.toString(), name("watched"));
        try (PeerServer _ = PeerServer.start(socket, reader)) {
            String refusal = net.run(rbd("rm --no-progress rbd/watched")).errors();
            assertTrue(refusal.contains("still has watchers"), refusal);
        }
    }

    @Test
    void a_write_that_the_cluster_does_not_accept_is_not_acknowledged() throws IOException {
        net.run(rbd("create --size 1M rbd/paused")).expectSuccess();
        ByteBuffer block = ByteBuffer.allocate(4096).putInt(0, 1);
        String conf = directory + "/ceph.conf";
        try (PeerServer server = serve(name("paused") + ":rados_osd_op_timeout=3");
                RemoteDevice device = connect(server)) {
            // librbd caches writes only after the first flush.
            device.write(0, block.duplicate(), WriteFlag.NONE);
            device.flush();
            net.run("ceph", "-c", conf, "osd", "pause").expectSuccess();
            try {
                await().atMost(Lockstep.RUN_LIMIT)
                        .untilAsserted(() ->
                                assertThrows(BlockException.class, () -> device.read(0, ByteBuffer.allocate(512))));
                assertThrows(BlockException.class, () -> device.write(0, block, WriteFlag.NONE));
            } finally {
                net.run("ceph", "-c", conf, "osd", "unpause").expectSuccess();
            }
            device.flush();
        }
    }

    @Test
    void the_last_partial_sector_is_written_whole() {
        net.run(rbd("create --size 1000B rbd/odd")).expectSuccess();
        ours("io", "-f", "raw", "-c", "write -P 4 512 512", name("odd"));
        ours("io", "-f", "raw", "-c", "read -P 4 512 512", name("odd"));
    }

    /// `GlusterIT` runs the same check in `./verify --all`.
    @SuppressWarnings("JUnitMethodInvoked")
    @SoakOnly
    @Test
    @Override
    void a_pair_recognises_its_remote_disks_after_a_crash() throws IOException {
        super.a_pair_recognises_its_remote_disks_after_a_crash();
    }

    /// Ceph encrypts it, and QEMU's tools read it with the same options.
    @SoakOnly
    @Test
    void an_image_that_the_cluster_encrypts_is_unlocked() throws IOException {
        String password =
                Files.writeString(directory.resolve("password"), "correct").toString();
        ours("img", "create", "-q", "-f", "raw", name("secret"), "64M");
        String conf = directory + "/ceph.conf";
        net.run("rbd", "-c", conf, "encryption", "format", "rbd/secret", "luks2", password)
                .expectSuccess();
        String object = "secret,id=s,file=" + password;
        String image = "driver=rbd,pool=rbd,image=secret,user=guest,conf=%s,encrypt.format=luks2,encrypt.key-secret=s"
                .formatted(conf);
        ours("io", "--object", object, "-c", "write -P 7 1M 1M", "--image-opts", image);
        ours("io", "--object", object, "-c", "read -P 7 1M 1M", "--image-opts", image);
        ours(
                "io",
                "--object",
                object,
                "-c",
                "write -P 8 47M 1M",
                "-c",
                "truncate 49M",
                "-c",
                "read -P 8 47M 1M",
                "-c",
                "write -P 9 48M 1M",
                "--image-opts",
                image);
        ours("io", "--object", object, "-c", "read -P 9 48M 1M", "--image-opts", image);
        String[] peer = {"qemu-io", "--object", object, "-c", "read -P 7 1M 1M", "--image-opts", image};
        String output = net.run(peer).expectSuccess().output();
        assertFalse(output.contains("failed"), output);
    }

    @Test
    void open_failures_give_a_one_line_error() {
        assertEquals(
                "lockstep img info: rbd:rbd/none: cannot open the image: No such file or directory",
                Peer.run(net.lockstep("img", "info", name("none"))).expectErrorLine());
        String[] create = net.lockstep("img", "create", "-q", "-f", "raw", name("once"), "1M");
        Peer.run(create).expectSuccess();
        String refusal = Peer.run(create).expectErrorLine();
        assertTrue(refusal.endsWith("cannot create the image: File exists"), refusal);
        ours("img", "info", name("once"));
    }

    @SoakOnly
    @Test
    @Order(Integer.MAX_VALUE)
    void writes_survive_the_loss_of_one_osd_and_time_out_after_the_loss_of_all() throws IOException {
        ours("img", "create", "-q", "-f", "raw", name("guest"), "" + SIZE);
        try (PeerServer server = serve(name("guest") + ":rados_osd_op_timeout=10")) {
            writeThroughLossOf("ceph-osd -i 1 -f", server);
            net.kill("ceph-osd -i 0 -f");
            String output = Guest.runFailing(server.uri(), "write -P 2 0 1M", "flush");
            assertTrue(output.contains("failed"), output);
            Peer.run("nbdinfo", "--size", server.uri()).expectSuccess();
        }
    }
}
