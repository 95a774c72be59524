package dev.lockstep.cli;

import static dev.lockstep.cli.NamedQuorum.assertBlock;
import static dev.lockstep.cli.NamedQuorum.child;
import static dev.lockstep.cli.NamedQuorum.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Named quorums, with all their hosts in this JVM.
@Slow
@Isolated("replaces the standard streams")
class NamedQuorumTest {
    @TempDir
    private Path directory;

    private NamedQuorum quorum;

    @BeforeEach
    void createDirectories() throws IOException {
        quorum = new NamedQuorum(directory);
    }

    @AfterEach
    void stopHosts() throws IOException {
        quorum.close();
    }

    private byte[] writeImage(String name, int value) throws IOException {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) value);
        Files.write(directory.resolve(name), data);
        return data;
    }

    private List<Path> files() throws IOException {
        try (Stream<Path> all = Files.walk(directory)) {
            return all.sorted().toList();
        }
    }

    private void eventually(int host, int status, String fragment) {
        await().atMost(Duration.ofSeconds(30))
                .pollInSameThread()
                .untilAsserted(() -> quorum.run(host, status, fragment, "status"));
    }

    @Test
    void a_mirror_adopts_its_second_child_and_survives_the_loss_of_a_drive() throws IOException {
        byte[] data = writeImage("3/b.raw", 7);
        String created = quorum.create(0, "from the data in @3/b.raw", "@2/a.raw @3/b.raw");
        assertTrue(created.startsWith("Created the quorum q"), created);
        quorum.run(1, 2, "Quorum q: unavailable", "status");
        quorum.start(1);
        assertTrue(quorum.awaitHealthy(1).startsWith("Quorum q: healthy, threshold 1 of 2\n"));
        assertArrayEquals(data, Files.readAllBytes(directory.resolve("2/a.raw")));
        quorum.stop(1);

        Files.move(directory.resolve("3"), directory.resolve("unmounted"));
        Files.createDirectory(directory.resolve("3"));
        quorum.start(1);
        quorum.write(1, 0, 8);
        quorum.run(1, 2, "offline", "status");
        assertEquals(0, directory.resolve("3").toFile().list().length);

        quorum.run(1, 0, "Replaced", "replace @3/b.raw @4/c.raw");
        quorum.stop(1);
        quorum.start(1);
        assertTrue(quorum.awaitHealthy(1).contains("4/c.raw"));
        quorum.assertBlock(1, 0, 8);
        quorum.run(1, 0, "All children agree.", "verify");
    }

    @Test
    void a_failed_creation_changes_nothing() throws IOException {
        byte[] data = writeImage("2/a.raw", 7);
        data[500_000]++;
        Files.write(directory.resolve("2/clone.raw"), data);
        quorum.runner.expect(0, "", "img create -f qcow2 -b a.raw -F raw @2/overlay.qcow2");
        List<Path> before = files();
        quorum.create(1, "has data in another file", "@2/new.qcow2 @2/overlay.qcow2");
        quorum.create(1, "differ at offset 500000", "@2/new.raw @2/a.raw @2/clone.raw");
        quorum.create(1, "Omit --size", "--size 2M @2/new.raw @2/a.raw");
        quorum.create(1, "its directory does not exist", "--size 2M @2/new.raw @none/b.raw");
        quorum.create(1, "Pass --size", "@2/new.raw @2/b.raw");
        quorum.create(1, "given twice", "@2/a.raw @2/./a.raw");
        quorum.create(1, "is not a child", "@2/a.raw bravo:b.raw");
        quorum.create(1, "must be raw", "--size 2M -f qcow2 @2/new.qcow2 127.0.0.2:/b.qcow2");
        assertEquals(before, files());
    }

    @Test
    void a_format_lies_above_the_children() throws IOException {
        quorum.runner.expect(0, "", "img create -f qcow2 @2/b.qcow2 1G");
        quorum.create(0, "from the data in", "@2/a.qcow2 @2/b.qcow2");
        quorum.start(1);
        quorum.write(1, 100_000, 7);
        quorum.awaitHealthy(1);
        quorum.stop(1);
        quorum.runner.expect(0, "", "io -r -f qcow2 -c read\t-P\t7\t409600000\t4k @2/a.qcow2");
    }

    @Test
    void a_failed_replacement_leaves_no_image() throws IOException {
        quorum.create(0, "Created", "--size 1M -f qcow2 @2/a.qcow2 @2/b.qcow2");
        quorum.start(1);
        quorum.run(1, 1, "no child", "replace @2/typo @2/c.qcow2");
        assertFalse(Files.exists(directory.resolve("2/c.qcow2")));
    }

    @Test
    void the_first_start_waits_for_the_host_with_the_data() throws IOException {
        byte[] data = writeImage("3/disk.raw", 7);
        quorum.create(0, "Created", "--size 1M %s %s %s".formatted(child(1), child(2), child(3)));
        quorum.join(2, 1);
        quorum.join(3, 1);
        quorum.start(2, 1);
        eventually(2, 2, "Start it on 127.0.0.3 (rule first-start)");
        quorum.start(3);
        quorum.awaitHealthy(2);
        assertArrayEquals(data, Files.readAllBytes(directory.resolve("1/disk.raw")));
    }

    @Test
    void the_first_start_rejects_an_older_copy_on_another_host_and_accepts_an_equal_one() throws IOException {
        byte[] data = new byte[8 << 20];
        Arrays.fill(data, (byte) 7);
        Files.write(directory.resolve("2/disk.raw"), data);
        data[5_000_000]++;
        Files.write(directory.resolve("1/disk.raw"), data);
        quorum.create(0, "from the data in", child(1) + " " + child(2));
        quorum.join(2, 1);
        quorum.start(2, 1);
        eventually(2, 2, child(2) + " both have data, and differ at offset 5000000");

        quorum.stop(1);
        Files.write(directory.resolve("2/disk.raw"), data);
        quorum.start(1);
        quorum.awaitHealthy(2);
    }

    @Test
    void a_dissolved_quorum_leaves_neither_its_children_nor_its_threshold_to_the_next() throws IOException {
        quorum.create(0, "Created", "--size 4M @2/a.raw @2/b.raw");
        quorum.start(1);
        quorum.write(1, 0, 1);
        quorum.run(1, 0, "2 of 3", "add @2/c.raw");
        quorum.stop(1);
        for (String file :
                "1/q.quorum 1/q.psk 1/q.layout 2/a.raw.quorum 2/b.raw 2/b.raw.quorum 2/c.raw".split(" ", 0)) {
            Files.delete(directory.resolve(file));
        }
        quorum.create(0, "from the data in", "@2/a.raw @2/b.raw");
        quorum.start(1);
        quorum.run(1, 0, "healthy, threshold 1 of 2", "status --wait");
        quorum.assertBlock(1, 0, 1);
    }

    @Test
    void a_host_does_not_join_twice_or_with_the_ports_of_another_quorum() throws IOException {
        quorum.createOn(2);
        String join = "quorum join @1/q.join --node 127.0.0.2 --dir @";
        quorum.runner.expect(1, "has already joined", join + 2);
        Files.copy(directory.resolve("2/q.quorum"), directory.resolve("3/other.quorum"));
        quorum.runner.expect(1, "other.quorum uses its ports", join + 3);
    }

    @Test
    void clients_stay_connected_through_a_handover_and_only_one_host_writes() throws IOException {
        quorum.createOn(3);
        quorum.start(3, 2, 1);
        assertTrue(quorum.awaitHealthy(3).contains("served by 127.0.0.1\n"));
        try (RemoteDevice first = quorum.connect(1);
                RemoteDevice third = quorum.connect(3)) {
            write(first, 0, 1);
            quorum.run(2, 0, "127.0.0.2 is the server now (rule handover).", "takeover");
            quorum.run(2, 0, "is the server already", "takeover");
            write(first, 1, 2);
            assertBlock(third, 1, 2);

            quorum.write(2, 1, 3);
            assertThrows(BlockException.class, () -> write(first, 1, 4));
            quorum.run(1, 0, "rule handover", "takeover");
            assertThrows(BlockException.class, () -> write(first, 1, 4));
            assertBlock(third, 1, 3);
        }
        assertTrue(quorum.awaitHealthy(2).contains(quorum.runner.expand(child(3))));
        quorum.run(3, 0, "All children agree.", "verify");
    }

    @Test
    void a_host_that_was_off_during_a_replacement_takes_over_with_the_new_child() throws IOException {
        quorum.createOn(3);
        quorum.start(3, 2, 1);
        quorum.write(2, 0, 1);
        quorum.stop(2);
        String replace = "replace %s %s".formatted(child(3), child(4));
        quorum.run(1, 1, "lockstep quorum join q.join", replace);
        quorum.join(4, 1);
        quorum.start(4);
        quorum.run(3, 0, "Replaced", replace);
        quorum.write(4, 1, 2);
        quorum.stop(1, 3);

        quorum.start(2);
        eventually(2, 2, "lockstep quorum takeover q");
        await().atMost(Duration.ofSeconds(30))
                .pollInSameThread()
                .untilAsserted(() -> quorum.run(2, 0, "rule no-rival", "takeover"));
        quorum.assertBlock(2, 1, 2);
        quorum.write(2, 2, 3);
        quorum.start(1);
        String status = quorum.awaitHealthy(1);
        assertTrue(status.contains("served by 127.0.0.2") && status.contains("4/disk.raw"), status);
        quorum.assertBlock(1, 2, 3);
        assertEquals(-1, Files.mismatch(directory.resolve("1/disk.raw"), directory.resolve("4/disk.raw")));
    }

    @Test
    void a_mirror_gains_a_host_grows_and_shrinks_without_a_restart() throws IOException {
        quorum.create(0, "Created", "--size 4M @1/disk.raw @1/second.raw");
        quorum.start(1);
        quorum.write(1, 0, 1);
        quorum.run(1, 1, "lockstep quorum join q.join", "add " + child(2));
        quorum.join(2, 1);
        quorum.start(2);
        quorum.run(1, 0, "The threshold is 2 of 3.", "add " + child(2));
        quorum.run(2, 0, "The disk has 8388608 bytes.", "resize +4M");
        quorum.run(2, 0, "rule handover", "takeover");
        quorum.write(2, 2000, 2);
        quorum.run(1, 0, "The threshold is 1 of 2.", "remove @1/second.raw");
        quorum.run(1, 0, "rule handover", "takeover");
        quorum.stop(2, 1);
        quorum.start(1, 2);
        assertTrue(quorum.awaitHealthy(2).contains("threshold 1 of 2, served by 127.0.0.1"));
        quorum.assertBlock(2, 2000, 2);
        quorum.assertBlock(1, 0, 1);
    }

    @Test
    void a_write_waits_while_the_other_hosts_are_down() throws Exception {
        quorum.createOn(3);
        quorum.start(3, 2, 1);
        try (var threads = Executors.newVirtualThreadPerTaskExecutor();
                RemoteDevice disk = quorum.connect(1)) {
            write(disk, 0, 1);
            quorum.stop(2, 3);
            Future<?> held = threads.submit(() -> {
                write(disk, 0, 2);
                return null;
            });
            await().atMost(Duration.ofSeconds(30))
                    .pollInSameThread()
                    .untilAsserted(() -> quorum.runner.expect(
                            0,
                            "\"serving\":false",
                            "ctl --json --config @1/q.quorum colo-query-volume clients=false await=false"));
            assertFalse(held.isDone());
            quorum.start(2);
            held.get();
        }
        quorum.assertBlock(2, 0, 2);
    }

    @Test
    void other_commands_reach_the_server_through_any_host() throws IOException {
        quorum.createOn(2);
        quorum.start(2, 1);
        quorum.write(2, 0, 1);
        quorum.runner.expect(0, child(2), "ctl --config @2/q.quorum query-quorum");
        quorum.runner.expect(0, "", "backup run --config @2/q.quorum --repo @repository");
        quorum.run(1, 1, "Run the command on 127.0.0.2", "add 127.0.0.2:@2/more.raw");
        quorum.run(2, 0, "2 of 3", "add @2/more.raw");
    }

    @Test
    void a_minority_cannot_take_over() throws IOException {
        quorum.createOn(3);
        quorum.start(3, 2, 1);
        quorum.stop(1, 2);
        quorum.run(3, 1, "rule too-few", "takeover --force");
    }

    @Test
    void a_mirror_of_two_hosts_needs_no_force_after_a_clean_stop_and_its_old_server_waits() throws IOException {
        quorum.createOn(2);
        quorum.start(2, 1);
        quorum.write(1, 0, 1);
        quorum.stop(1);
        quorum.run(2, 0, "rule stopped-cleanly", "takeover");
        quorum.write(2, 0, 2);
        quorum.stop(2);

        quorum.start(1);
        quorum.run(1, 2, "rule unconfirmed", "status");
        quorum.start(2);
        assertTrue(quorum.awaitHealthy(1).contains("served by 127.0.0.2"));
        quorum.assertBlock(1, 0, 2);
    }

    @Test
    void a_forced_takeover_of_a_mirror_keeps_both_versions_until_one_is_preferred() throws IOException {
        quorum.createOn(2);
        quorum.start(2, 1);
        quorum.write(1, 0, 1);
        quorum.stop(2);
        quorum.write(1, 0, 2);
        quorum.stop(1);
        quorum.start(1);
        quorum.assertBlock(1, 0, 2);
        quorum.stop(1);

        quorum.start(2);
        quorum.run(2, 1, "takeover q --force", "takeover");
        quorum.run(2, 0, "rule forced", "takeover --force");
        quorum.write(2, 0, 3);
        quorum.start(1);
        eventually(1, 2, "may have writes that the other children lack");
        quorum.run(1, 2, "`lockstep quorum verify q --repair --prefer CHILD`", "status");
        assertEquals(2, Files.readAllBytes(directory.resolve("1/disk.raw"))[0]);

        quorum.run(1, 0, "All children agree.", "verify --repair --prefer " + child(1));
        quorum.assertBlock(2, 0, 2);
    }

    @Test
    void a_mirror_continues_with_an_outdated_child_as_advised() throws IOException {
        quorum.createOn(2);
        quorum.start(2, 1);
        quorum.write(1, 0, 1);
        quorum.stop(2);
        quorum.write(1, 0, 2);
        quorum.stop(1);
        // The server loses its drive, so only its own state file shows the missed write.
        Files.delete(directory.resolve("1/disk.raw"));
        Files.delete(directory.resolve("1/disk.raw.quorum"));
        quorum.start(2, 1);

        quorum.run(1, 1, "`lockstep quorum takeover q --force --prefer CHILD`", "takeover --force");
        quorum.stop(1);
        quorum.run(2, 1, "cannot prefer", "takeover --force --prefer " + child(3));
        quorum.run(2, 0, "is the server now", "takeover --force --prefer " + child(2));
        quorum.assertBlock(2, 0, 1);
    }

    @Test
    void a_server_that_was_alone_does_not_serve_its_blank_drive() throws IOException {
        quorum.createOn(2);
        quorum.start(2, 1);
        quorum.write(1, 0, 1);
        quorum.stop(2);
        quorum.write(1, 1, 2);
        quorum.stop(1);
        Files.delete(directory.resolve("1/disk.raw.quorum"));
        Files.write(directory.resolve("1/disk.raw"), new byte[4 << 20]);

        quorum.start(1);
        quorum.run(1, 2, "within reach are blank", "status");
        quorum.run(1, 1, "within reach are blank", "takeover --force");
    }

    @Test
    void a_child_with_unknown_data_is_preferred_as_advised() throws IOException {
        writeImage("2/a.raw", 7);
        quorum.create(0, "Created", "@2/a.raw @2/b.raw");
        quorum.start(1);
        quorum.awaitHealthy(1);
        quorum.stop(1);
        Files.delete(directory.resolve("2/b.raw.quorum"));
        writeImage("2/other.raw", 8);
        Files.move(directory.resolve("2/other.raw"), directory.resolve("2/b.raw"), StandardCopyOption.REPLACE_EXISTING);
        quorum.start(1);

        quorum.run(1, 2, "to keep, run `lockstep quorum verify q --repair --prefer", "status");
        quorum.run(1, 0, "All children agree.", "verify --repair --prefer @2/b.raw");
        quorum.assertBlock(1, 0, 8);
    }
}
