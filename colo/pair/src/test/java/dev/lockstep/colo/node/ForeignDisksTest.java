package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests which storage a resync fills without `--force`.
@Slow
class ForeignDisksTest extends LocalNodes {
    private static final int SIZE = 1 << 20;
    private static final String REFUSAL = "has data that this node's disk lacks";

    private final List<String> loops = new ArrayList<>();
    private @Nullable String format = "raw";
    private List<String> diskNames = List.of("");

    @AfterEach
    void release() throws Exception {
        crashAll();
        for (String loop : loops) {
            Host.run("losetup", "--detach", loop);
        }
    }

    @Test
    void a_foreign_drive_is_filled_only_by_force() throws Exception {
        startPair();
        crash("b");
        replace(image("b"), 'x', SIZE / 2);
        start("b");
        assertRejected(REFUSAL, () -> resync(false));
        awaitStatus("b", "colo resync --force");
        assertArrayEquals(filled('x', SIZE / 2), Files.readAllBytes(image("b")));

        // The first attempt grows the image.
        await().atMost(TIMEOUT).ignoreExceptions().untilAsserted(() -> resync(true));
        awaitCopy();
    }

    @Test
    void writes_do_not_wait_for_a_peer_that_has_lost_its_state_and_has_a_foreign_drive() throws Exception {
        startPair();
        crash("b");
        deleteState("b");
        replace(image("b"), 'x', SIZE);
        start("b");
        assertRejected(REFUSAL, () -> resync(false));
        awaitStatus("b", "colo resync --force");
        await().atMost(TIMEOUT).until(() -> !node("a").status().holdsWrites());
        write('n');
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_damaged_node_tells_its_own_drive_from_a_foreign_one(boolean isReplaced) throws Exception {
        startPair();
        stop("a");
        stop("b");
        Files.write(image("b"), filled('x', SIZE / 2));
        start("b");
        stop("b");
        if (isReplaced) {
            replace(image("b"), 'x', SIZE);
        }
        start("a", "b");
        if (isReplaced) {
            awaitStatus("a", REFUSAL);
        } else {
            awaitCopy();
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_node_without_its_lock_file_tells_its_own_drive_from_a_foreign_one(boolean isReplaced) throws Exception {
        startPair();
        stop("b");
        write('n');
        Files.delete(directory.resolve("b.state"));
        if (isReplaced) {
            replace(image("b"), 'x', SIZE);
        }
        start("b");
        if (isReplaced) {
            assertRejected(REFUSAL, () -> resync(false));
        } else {
            awaitCopy();
        }
    }

    @Test
    void a_first_promotion_overwrites_other_data_only_by_force() throws Exception {
        replace(image("a"), 'a', SIZE);
        replace(image("b"), 'x', SIZE);
        start("a", "b");
        assertRejected(REFUSAL, () -> node("a").failover(FailoverTo.LATEST, false));
        node("a").failover(FailoverTo.LATEST, true);
        awaitCopy();
    }

    @Test
    void a_forced_first_promotion_does_not_give_up_the_disk_of_an_absent_peer() throws Exception {
        replace(image("a"), 'a', SIZE);
        replace(image("b"), 'x', SIZE);
        start("a");
        node("a").failover(FailoverTo.LATEST, true);
        start("b");
        assertRejected(REFUSAL, () -> resync(false));
    }

    @Test
    void a_seeded_copy_needs_no_force_although_the_guest_writes_at_once() throws Exception {
        replace(image("a"), 'a', SIZE);
        replace(image("b"), 'a', SIZE);
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        write('n');
        awaitCopy();
    }

    @Test
    void data_after_many_allocated_zeroes_is_found() throws Exception {
        replace(image("a"), 'a', SIZE);
        try (RandomAccessFile file = new RandomAccessFile(image("b").toFile(), "rw")) {
            for (int mebibyte = 0; mebibyte < 260; mebibyte++) {
                file.write(new byte[1 << 20]);
            }
            file.write(filled('x', 512));
        }
        layout = (host, it) -> {
            if (host.equals("a")) {
                it.role(Role.PRIMARY)
                        .peer(socket("b", "target"), socket("b", "monitor"))
                        .sync(SyncMode.FULL);
            } else {
                it.role(Role.SECONDARY).listen(socket(host, "target"));
            }
        };
        start("b");
        assertRejected(REFUSAL, () -> start("a"));
    }

    @ParameterizedTest
    @ValueSource(chars = {0, 'x'})
    void only_the_replaced_one_of_several_disks_must_be_blank(char content) throws Exception {
        diskNames = List.of("vda", "vdb");
        startPair();
        crash("b");
        node("a").goAlone();
        write('n');
        replace(image("b", "vdb"), content, SIZE);
        start("b");
        if (content == 0) {
            resync(false);
            awaitCopy();
        } else {
            assertRejected(REFUSAL, () -> resync(false));
        }
    }

    @Test
    void other_commands_write_no_disk_of_a_pair_until_its_state_is_deleted() throws Exception {
        diskNames = List.of("vda", "vdb");
        startPair();
        crash("b");
        String further = image("b", "vdb").toString();
        assertRejected("one copy of a pair", () -> NamedImage.check(further, Use.WRITE));
        deleteState("b");
        NamedImage.check(further, Use.WRITE);
    }

    @Test
    void other_commands_do_not_write_a_file_beside_which_no_link_can_be_created() throws Exception {
        Files.createDirectories(Path.of(image("b") + ".lockstep.link", "obstacle"));
        startPair();
        Files.delete(Path.of(image("b") + ".lockstep.link", "obstacle"));
        Files.delete(Path.of(image("b") + ".lockstep.link"));
        stop("b");
        assertRejected("b.state.0", () -> NamedImage.check(image("b").toString(), Use.WRITE));
        deleteState("b");
        NamedImage.check(image("b").toString(), Use.WRITE);
    }

    @NeedsRoot
    @Test
    void other_commands_write_a_device_under_no_name_while_a_state_file_names_it() throws Exception {
        replace(image("a"), 'a', SIZE);
        attach(filled(0, SIZE));
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        stop("b");
        String volume = directory.resolve("volume0").toString();
        String renamed = Host.run("losetup", "--find", "--show", volume).strip();
        loops.add(renamed);
        assertRejected("one copy of a pair", () -> NamedImage.check(renamed, Use.WRITE));

        // The node's name for its disk leads to another drive, which then replaces the first.
        attach(filled(0, SIZE));
        String replacement = image("b").toString();
        NamedImage.check(replacement, Use.WRITE);
        start("b");
        awaitCopy();
        stop("b");
        NamedImage.check(renamed, Use.WRITE);
        assertRejected("one copy of a pair", () -> NamedImage.check(replacement, Use.WRITE));

        deleteState("b");
        NamedImage.check(replacement, Use.WRITE);
    }

    @ParameterizedTest
    @ValueSource(strings = {"a", "b"})
    void the_only_copy_of_a_stopped_pair_fills_a_new_drive_without_a_command(String host) throws Exception {
        startPair();
        stop("a");
        stop("b");
        deleteState(host);
        replace(image(host), 0, 2 * SIZE);
        start("a", "b");
        awaitRunning();
        assertArrayEquals(filled('a', SIZE), Arrays.copyOf(Files.readAllBytes(image(host)), SIZE));
    }

    @NeedsRoot
    @Test
    void a_device_without_a_format_is_opened_in_the_recorded_one() throws Exception {
        format = "qcow2";
        for (String host : List.of("a", "b")) {
            Host.run("qemu-img", "create", "-q", "-f", "qcow2", image(host).toString(), "1M");
        }
        attach(Arrays.copyOf(Files.readAllBytes(image("b")), 4 * SIZE));
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        crash("b");
        format = null;
        start("b");
        awaitRunning();
    }

    @NeedsRoot
    @Test
    void checksums_prove_an_outdated_copy_on_a_larger_device() throws Exception {
        replace(image("a"), 'a', SIZE);
        attach(filled(0, SIZE));
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        stop("a");
        stop("b");
        start("b", "a");
        awaitRunning();
        stop("b");
        write('n');
        byte[] larger = filled('x', 2 * SIZE);
        System.arraycopy(Files.readAllBytes(image("b")), 0, larger, 0, SIZE);
        attach(larger);
        start("b");
        awaitCopy();
    }

    @NeedsPeers
    @Test
    void an_empty_overlay_is_blank() throws Exception {
        format = "qcow2";
        for (String host : List.of("a", "b")) {
            Path base = Files.write(directory.resolve(host + ".base"), filled(host.charAt(0), SIZE));
            Host.run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", "" + base, "" + image(host));
        }
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
    }

    @NeedsPeers
    @Test
    void a_member_with_a_foreign_drive_is_filled_only_by_force() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            replace(image("a"), 'a', SIZE);
            replace(image("b"), 0, SIZE);
            replace(image("c"), 'x', SIZE);
            start("a", "b", "c");
            assertRejected(REFUSAL, () -> node("a").failover(FailoverTo.LATEST, false));
            node("a").failover(FailoverTo.LATEST, true);
            awaitRunning();

            crash("b");
            replace(image("b"), 'x', SIZE);
            start("b");
            awaitStatus("a", REFUSAL);
            assertArrayEquals(filled('x', SIZE), Files.readAllBytes(image("b")));
            node("a").resync(true);
            awaitCopy();
        }
    }

    private void startPair() throws Exception {
        for (String disk : diskNames) {
            replace(image("a", disk), 'a', SIZE);
            replace(image("b", disk), 0, SIZE);
        }
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
    }

    private void resync(boolean force) throws Exception {
        awaitStatus("a", "state=DEGRADED");
        node("a").resync(force);
    }

    private void write(char value) throws IOException {
        try (RemoteDevice client = open("a")) {
            client.write(0, ByteBuffer.wrap(filled(value, 4096)), WriteFlag.NONE);
            client.flush();
        }
    }

    private void awaitCopy() throws IOException {
        awaitRunning();
        for (String disk : diskNames) {
            assertArrayEquals(
                    Files.readAllBytes(image("a", disk)), Arrays.copyOf(Files.readAllBytes(image("b", disk)), SIZE));
        }
    }

    private void awaitStatus(String host, String text) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String status = node(host).status().toString();
            assertTrue(status.contains(text), status);
        });
    }

    /// Puts another file under a name.
    private void replace(Path image, int value, int bytes) throws IOException {
        Path other = Files.write(directory.resolve("other"), filled(value, bytes));
        Files.move(other, image, StandardCopyOption.REPLACE_EXISTING);
    }

    /// Lets the name of the disk of `b` lead to a new device.
    private void attach(byte[] content) throws Exception {
        Path volume = Files.write(directory.resolve("volume" + loops.size()), content);
        loops.add(Host.run("losetup", "--find", "--show", volume.toString()).strip());
        Files.deleteIfExists(image("b"));
        Files.createSymbolicLink(image("b"), Path.of(loops.getLast()));
    }

    private void deleteState(String host) throws IOException {
        try (DirectoryStream<Path> files = Files.newDirectoryStream(directory, host + ".state*")) {
            for (Path file : files) {
                Files.delete(file);
            }
        }
    }

    private static void assertRejected(String reason, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(reason), message);
    }

    private static byte[] filled(int value, int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    @Override
    Disks disks(String host) {
        return new Disks(diskNames.stream()
                .map(name -> new Disks.Disk(name, image(host, name).toString(), format))
                .toList());
    }

    private Path image(String host) {
        return image(host, "");
    }

    private Path image(String host, String disk) {
        return directory.resolve(host + disk + ".raw");
    }
}
