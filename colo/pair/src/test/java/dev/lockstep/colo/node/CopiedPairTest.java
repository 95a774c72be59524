package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests nodes whose files are copied, touched or replaced while they are stopped. Each host has them in `disk`.
@Slow
class CopiedPairTest extends LocalNodes {
    private static final List<String> HOSTS = List.of("a", "b");
    private static final int WRITTEN = 3 << 20;
    private static final String COPY = "cp -a disk new && rm -r disk && mv new disk";
    private static final String COPY_WITHOUT_TIMES = "cp -r disk new && rm -r disk && mv new disk";

    /// A process that is killed records no modification time.
    private static final String FORGET_STOP = "sed -i '/^stopped /,$d' disk/state && ";

    private boolean hasSecondDisk;

    @BeforeEach
    void createDisks() throws Exception {
        for (String host : MEMBERS) {
            Files.createDirectories(directory.resolve(host));
            run(host, "mkdir disk && truncate -s 8M disk/d.raw");
        }
    }

    @ParameterizedTest
    @CsvSource({
        "a b, " + COPY,
        "a b, " + COPY_WITHOUT_TIMES,
        "a, " + COPY_WITHOUT_TIMES,
        "a b, touch -d tomorrow disk/d.raw",
        "a b, touch -d yesterday disk/*",
        "b, touch disk/d.raw",
        "a b, cp -p disk/d.raw new && mv new disk/d.raw"
    })
    void copied_or_touched_files_resume_with_their_checksums(String hosts, String command) throws Exception {
        found();
        stopAll();
        for (String host : hosts.split(" ", -1)) {
            run(host, command);
        }
        for (String host : HOSTS) {
            // The primary starts alone, so that no comparison with the peer renews its checksums.
            start(host);
            assertEquals(Optional.empty(), node(host).damage());
            assertEquals(0, integrity(host, "uncheckedBytes"));
        }
        awaitRunning();
        run("a", "printf x | dd of=disk/d.raw bs=1 seek=%d conv=notrunc".formatted(WRITTEN));
        assertServesData();
        assertEquals(1, integrity("a", "repairedBlocks"));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "truncate -s 0 disk/d.raw && truncate -s 8M disk/d.raw",
                "rm disk/d.raw && truncate -s 8M disk/d.raw && " + COPY,
                "yes | head -c 8M > disk/d.raw && " + COPY_WITHOUT_TIMES,
                "printf x | dd of=disk/d.raw bs=1 seek=7M conv=notrunc"
            })
    void a_blank_foreign_or_modified_disk_is_never_current(String command) throws Exception {
        found();
        stopAll();
        run("a", command);
        // The first start gives a blank disk checksums of its own.
        for (String next : List.of(COPY, "true")) {
            start("a");
            assertThrows(QmpException.class, () -> node("a").failover(FailoverTo.LATEST, false));
            stopAll();
            run("a", next);
        }
        start("a");
        start("b");
        assertTrue(node("a").damage().isPresent());
        node("b").failover(FailoverTo.LATEST, false);
        if (!command.contains("truncate")) {
            // The copy is other storage than the state file describes, and has data that `b` lacks.
            assertThrows(QmpException.class, () -> node("b").resync(/* force= */ false));
            node("b").resync(/* force= */ true);
        }
        awaitRunning();
        assertServesData();
    }

    @Test
    void the_right_disk_does_not_get_the_checksums_of_a_blank_one() throws Exception {
        found();
        stopAll();
        for (String host : HOSTS) {
            run(host, "mv disk/d.raw kept && truncate -s 8M disk/d.raw");
            start(host);
            stopAll();
            run(host, "mv kept disk/d.raw");
        }
        startPair();
        assertServesData();
    }

    @Test
    void copies_that_have_checksums_only_in_part_are_compared_with_the_peer() throws Exception {
        found();
        stopAll();
        for (String host : HOSTS) {
            run(host, "rm disk/*.crc");
        }
        start("a");
        node("a").failover(FailoverTo.LATEST, true);
        write();
        stopAll();
        run("a", COPY_WITHOUT_TIMES);
        startPair();
        assertServesData();
    }

    @ParameterizedTest
    @CsvSource({"SYNC, " + COPY, "COLO, " + COPY, "SYNC, " + COPY_WITHOUT_TIMES})
    void the_files_of_a_crashed_pair_are_copied(Mode mode, String command) throws Exception {
        useMode(mode);
        found();
        crashAll();
        for (String host : HOSTS) {
            run(host, FORGET_STOP + command);
            start(host);
            stopAll();
        }
        startPair();
        assertServesData();
    }

    @ParameterizedTest
    @ValueSource(strings = {"truncate -s 8M other", "yes | head -c 8M > other"})
    void an_old_blank_or_foreign_image_is_not_the_copy_of_a_crashed_node(String command) throws Exception {
        found();
        crashAll();
        run("a", FORGET_STOP + command + " && touch -d yesterday other && mv other disk/d.raw && " + COPY);
        start("a");
        assertTrue(node("a").damage().isPresent());
    }

    @ParameterizedTest
    @ValueSource(strings = {FORGET_STOP, ""})
    void a_blank_image_is_not_the_copy_of_a_node_whose_data_an_earlier_crash_has_left_unsettled(String end)
            throws Exception {
        found();
        crashAll();
        run("a", FORGET_STOP + "true");
        start("a");
        stopAll();
        run("a", end + "rm disk/d.raw && truncate -s 8M disk/d.raw && " + COPY);
        start("a");
        assertTrue(node("a").damage().isPresent());
    }

    @Test
    void the_files_of_a_stopped_pair_whose_data_an_earlier_crash_has_left_unsettled_are_copied() throws Exception {
        found();
        crashAll();
        for (String host : HOSTS) {
            run(host, FORGET_STOP + "true");
            start(host);
            stopAll();
            run(host, COPY_WITHOUT_TIMES);
        }
        startPair();
        assertServesData();
    }

    @ParameterizedTest
    @CsvSource({"a b, " + COPY, "a b, " + COPY_WITHOUT_TIMES, "a, " + COPY})
    void the_files_of_a_crashed_blank_pair_are_copied(String hosts, String command) throws Exception {
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        crashAll();
        for (String host : hosts.split(" ", -1)) {
            run(host, FORGET_STOP + command);
        }
        startPair();
    }

    @NeedsPeers
    @ParameterizedTest
    @ValueSource(strings = {COPY, COPY_WITHOUT_TIMES})
    void the_files_of_crashed_members_are_copied(String command) throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            foundMembers(etcd);
            crashAll();
            for (String host : MEMBERS) {
                run(host, FORGET_STOP + command);
            }
            start("a", "b", "c");
            awaitRunning();
            assertServesData();
        }
    }

    @NeedsPeers
    @ParameterizedTest
    @ValueSource(
            strings = {
                "truncate -s 8M other && touch -d yesterday other && mv other disk/d.raw && " + COPY,
                "yes | head -c 8M > disk/d.raw && touch -d yesterday disk/d.raw && " + COPY,
                "yes | head -c 8M > disk/d.raw && " + COPY_WITHOUT_TIMES + " && touch -d '2 seconds' disk/d.raw"
            })
    void a_blank_or_foreign_image_of_a_crashed_member_is_neither_served_nor_spread(String command) throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            foundMembers(etcd);
            crashAll();
            run("a", FORGET_STOP + command);
            // Without the third member, no majority of modification times exposes the image.
            start("a", "b");
            await().atMost(TIMEOUT)
                    .until(() ->
                            nodes.values().stream().anyMatch(it -> it.status().role() == Role.PRIMARY));
            start("c");
            awaitRunning();
            assertServesData();
        }
    }

    @NeedsPeers
    @Test
    void crashed_members_with_two_disks_are_copied_without_their_times() throws Exception {
        hasSecondDisk = true;
        for (String host : MEMBERS) {
            run(host, "truncate -s 8M disk/e.raw");
        }
        the_files_of_crashed_members_are_copied(COPY_WITHOUT_TIMES);
    }

    @NeedsPeers
    @Test
    void the_primary_gets_only_the_address_that_its_configuration_has() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            foundMembers(etcd);
            Member wrong = new Member("a", member("d").listen(), member("d").monitor());
            assertThrows(QmpException.class, () -> node("a").addMember(wrong));
            node("a").addMember(member("a"));
            node("a").switchover("b");
            awaitRunning();
        }
    }

    @Test
    @NeedsRoot
    void all_files_get_the_owner_and_the_mode_of_the_image() throws Exception {
        useMode(Mode.COLO);
        for (String host : HOSTS) {
            run(host, "chown 65534:65533 disk/d.raw && chmod 640 disk/d.raw");
        }
        found();
        for (String host : HOSTS) {
            try (Stream<Path> files = Files.walk(directory.resolve(host + "/disk"))) {
                List<Path> all = files.skip(1).toList();
                assertTrue(all.size() > 5, all.toString());
                for (Path file : all) {
                    assertEquals(
                            Map.of("uid", 65534, "gid", 65533, "mode", Files.isDirectory(file) ? 040750 : 0100640),
                            Files.readAttributes(file, "unix:uid,gid,mode"),
                            file.toString());
                }
            }
        }
    }

    private void run(String host, String command) throws Exception {
        Host.run("sh", "-c", "cd '%s' && %s".formatted(directory.resolve(host), command));
    }

    private void found() throws Exception {
        start("a");
        start("b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        write();
    }

    private void foundMembers(EtcdProcess etcd) throws Exception {
        useMembers(etcd);
        start("c");
        found();
    }

    private void write() throws IOException {
        try (RemoteDevice client = open()) {
            client.write(WRITTEN, data(), WriteFlag.DURABLE);
        }
    }

    private static ByteBuffer data() {
        return ByteBuffer.allocate(4096).putLong(0, -1);
    }

    private void assertServesData() throws IOException {
        try (RemoteDevice client = open()) {
            ByteBuffer found = ByteBuffer.allocate(4096);
            client.read(WRITTEN, found);
            assertEquals(data(), found.clear());
            client.read(0, found);
            assertEquals(ByteBuffer.allocate(4096), found.clear());
        }
        await().atMost(TIMEOUT).untilAsserted(() -> assertEquals(-1, Files.mismatch(image("a"), image("b"))));
    }

    private RemoteDevice open() throws IOException {
        return open(node("a").status().role() == Role.PRIMARY ? "a" : "b");
    }

    private long integrity(String host, String field) {
        return node(host).status().toJson().at("/integrity/" + field).asLong(-1);
    }

    private void startPair() throws Exception {
        start("a");
        start("b");
        awaitRunning();
    }

    private void stopAll() throws IOException {
        for (String host : List.copyOf(nodes.keySet())) {
            stop(host);
        }
    }

    private void useMode(Mode mode) {
        if (mode == Mode.COLO) {
            layout = layout.andThen((host, it) ->
                    it.mode(mode).buffers(new Buffers.Durable(image(host).resolveSibling("buffers"))));
        }
    }

    @Override
    Disks disks(String host) {
        if (!hasSecondDisk) {
            return Disks.lone(image(host), "raw");
        }
        return new Disks(List.of(
                new Disks.Disk("vda", image(host).toString(), "raw"),
                new Disks.Disk("vdb", image(host).resolveSibling("e.raw").toString(), "raw")));
    }

    @Override
    Path state(String host) {
        return image(host).resolveSibling("state");
    }

    private Path image(String host) {
        return directory.resolve(host + "/disk/d.raw");
    }
}
