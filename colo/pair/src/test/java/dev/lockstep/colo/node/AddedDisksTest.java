package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Adds disks to a stopped pair, and removes them. Its primary is `a`, and its first disk is filled with `n`.
@Slow
class AddedDisksTest extends LocalNodes {
    private static final int SIZE = 1 << 20;
    private static final int BLANK = 0;
    private static final String REMEDY = "An added disk must be blank on the peer";

    /// The disks of both nodes. The one without a name has the image of `vda`.
    private List<String> names = List.of();

    @ParameterizedTest
    @CsvSource({"7, 0, false", "0, 0, false", "7, 7, false", "7, 0, true", "0, 0, true"})
    void an_added_disk_is_filled_from_the_last_primary(int onPrimary, int onSecondary, boolean isOutdated)
            throws Exception {
        runPair(isOutdated, "");
        add(onPrimary, onSecondary, "vda", "vdb");
        start("b", "a");
        assertPair('n', onPrimary);

        stopPair();
        start("b", "a");
        assertPair('n', onPrimary);
    }

    @Test
    void a_disk_may_be_added_between_others_and_the_nodes_restarted_before_they_meet() throws Exception {
        runPair(/* outdatesSecondary= */ false, "vda", "vdc");
        add(7, BLANK, "vda", "vdb", "vdc");
        for (String host : List.of("a", "b")) {
            start(host);
            stop(host);
        }
        start("b", "a");
        assertPair('n', 7, 'c');
    }

    @ParameterizedTest
    @CsvSource({"0, false", "7, false", "0, true"})
    void other_data_on_the_secondary_is_neither_overwritten_nor_hidden(int onPrimary, boolean isOutdated)
            throws Exception {
        runPair(isOutdated, "");
        add(onPrimary, 9, "vda", "vdb");
        for (int attempt = 0; attempt < 2; attempt++) {
            start("a", "b");
            awaitStatus("a", REMEDY);
            assertEquals(Role.SECONDARY, node("a").status().role());
            stopPair();
        }
        assertArrayEquals(filled(9), Files.readAllBytes(image("b", "vdb")));

        Files.move(image("b", "vdb"), image("a", "vdb"), StandardCopyOption.REPLACE_EXISTING);
        replace("b", "vdb", BLANK);
        start("b", "a");
        assertPair('n', 9);
    }

    @Test
    void a_primary_that_serves_its_added_disk_alone_does_not_overwrite_other_data() throws Exception {
        runPair(/* outdatesSecondary= */ true, "");
        add(7, 9, "vda", "vdb");
        for (int attempt = 0; attempt < 2; attempt++) {
            start("b", "a");
            assertRejected(REMEDY, () -> node("a").resync(false));
            stopPair();
        }
        assertArrayEquals(filled(9), Files.readAllBytes(image("b", "vdb")));

        replace("b", "vdb", BLANK);
        start("b", "a");
        assertPair('n', 7);
    }

    @Test
    void a_secondary_fails_over_only_without_its_blank_added_disk() throws Exception {
        runPair(/* outdatesSecondary= */ false, "");
        add(7, BLANK, "vda", "vdb");
        start("b");
        assertRejected("without that disk", () -> node("b").failover(FailoverTo.LATEST, false));
        stop("b");

        names = List.of("");
        start("b");
        node("b").failover(FailoverTo.LATEST, false);
    }

    @Test
    void a_primary_that_waits_with_a_blank_added_disk_advises_how_to_serve_without_force() throws Exception {
        runPair(/* outdatesSecondary= */ true, "vda");
        add(BLANK, BLANK, "vda", "vdb");
        start("a");
        awaitStatus("a", "without that disk");
        stop("a");

        names = List.of("vda");
        start("a");
        assertEquals(Role.PRIMARY, node("a").status().role());
    }

    @ParameterizedTest
    @ValueSource(strings = {"a", "b"})
    void an_unused_disk_needs_no_peer_after_another_one_has_grown(String host) throws Exception {
        runPair(/* outdatesSecondary= */ false, "vda");
        add(BLANK, BLANK, "vda", "vdb");
        start("b", "a");
        awaitRunning();
        if (host.equals("a")) {
            crash("b");
            node("a").goAlone();
        }
        stopPair();
        Files.write(image(host, "vda"), filled(BLANK), StandardOpenOption.APPEND);

        start(host);
        if (host.equals("b")) {
            node("b").failover(FailoverTo.LATEST, false);
        }
        assertEquals(Role.PRIMARY, node(host).status().role());
    }

    @ParameterizedTest
    @CsvSource({"vda, vdb", "vda, vdc", "vdb, vdc", "vdc, vda"})
    void the_remaining_disks_keep_their_primary(String first, String second) throws Exception {
        runPair(/* outdatesSecondary= */ false, "vda", "vdb", "vdc");
        names = List.of(first, second);
        start("b", "a");
        assertPair(first.equals("vda") ? 'n' : first.charAt(2), second.equals("vda") ? 'n' : second.charAt(2));
    }

    @ParameterizedTest
    @ValueSource(strings = {"replaced", "modified", "all renamed"})
    void an_added_disk_does_not_hide_a_change_of_an_old_one(String change) throws Exception {
        runPair(/* outdatesSecondary= */ false, "vda");
        add(7, BLANK, "vda", "vdb");
        switch (change) {
            case "replaced" -> replace("a", "vda", 'x');
            case "modified" -> Files.write(image("a", "vda"), filled('x'));
            default -> names = List.of("vdb");
        }
        start("a");
        awaitStatus("a", "was replaced or modified");
    }

    /// Runs a pair and stops it. Each further disk is filled with the last letter of its name.
    private void runPair(boolean outdatesSecondary, String... disks) throws Exception {
        names = List.of(disks);
        for (String name : names) {
            replace("a", name, name.isEmpty() ? 'a' : name.charAt(2));
            replace("b", name, BLANK);
        }
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        if (outdatesSecondary) {
            crash("b");
            node("a").goAlone();
        }
        try (RemoteDevice client = open("a")) {
            client.write(0, ByteBuffer.wrap(filled('n')), WriteFlag.NONE);
            client.flush();
        }
        stopPair();
    }

    private void stopPair() throws IOException {
        stop("a");
        if (nodes.containsKey("b")) {
            stop("b");
        }
    }

    /// Creates `vdb` on both nodes, and sets the list of disks.
    private void add(int onPrimary, int onSecondary, String... disks) throws IOException {
        replace("a", "vdb", onPrimary);
        replace("b", "vdb", onSecondary);
        names = List.of(disks);
    }

    /// Checks that `a` serves disks that are filled with these values, and that `b` has copies.
    private void assertPair(int... values) throws IOException {
        awaitRunning();
        assertEquals(Role.PRIMARY, node("a").status().role());
        for (int index = 0; index < values.length; index++) {
            ByteBuffer served = ByteBuffer.allocate(SIZE);
            try (RemoteDevice client =
                    RemoteDevice.open(RemoteOptions.of(node("a").guestExports().get(index)))) {
                client.read(0, served);
            }
            assertArrayEquals(filled(values[index]), served.array());
            assertArrayEquals(filled(values[index]), Files.readAllBytes(image("b", names.get(index))));
        }
    }

    private void awaitStatus(String host, String text) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String status = node(host).status().toString();
            assertTrue(status.contains(text), status);
        });
    }

    private static void assertRejected(String reason, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(reason), message);
    }

    private void replace(String host, String disk, int value) throws IOException {
        Path other = Files.write(directory.resolve("other"), filled(value));
        Files.move(other, image(host, disk), StandardCopyOption.REPLACE_EXISTING);
    }

    private static byte[] filled(int value) {
        byte[] bytes = new byte[SIZE];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    @Override
    Disks disks(String host) {
        return new Disks(names.stream()
                .map(name -> new Disks.Disk(name, image(host, name).toString(), "raw"))
                .toList());
    }

    private Path image(String host, String disk) {
        return directory.resolve("%s.%s.raw".formatted(host, disk.isEmpty() ? "vda" : disk));
    }
}
