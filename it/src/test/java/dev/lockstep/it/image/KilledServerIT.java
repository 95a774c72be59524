package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Kills processes that have acknowledged unflushed writes, and examines what the next one finds.
class KilledServerIT {
    private static final int SIZE = 24 << 20;

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.next("KilledServerIT"));
    private final History history = new History();

    @NeedsPeers
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            qcow2     | true  | cluster_size=64k
            qcow2     | true  | extended_l2=on
            qcow2     | false | cluster_size=512,refcount_bits=64
            qcow2     | false | cluster_size=512,lazy_refcounts=on
            qcow2     | true  | compat=0.10
            qed       | true  | cluster_size=4k,table_size=2
            qcow      | true  |
            vmdk      | false |
            vdi       | false |
            vpc       | false | force_size=on
            vhdx      | false | block_size=1M
            parallels | false | cluster_size=64k
            overlay   | true  |
            """)
    void acknowledged_writes_survive_in_every_format(String format, boolean hasBacking, String options)
            throws Exception {
        List<String> create = new ArrayList<>(List.of("img", "create", "-f", format));
        create.addAll(options == null ? List.of() : List.of("-o", options));
        create.addAll(hasBacking ? List.of("-b", backing(), "-F", "raw") : List.of());
        create.addAll(List.of(image(), Integer.toString(SIZE)));
        Tool.succeed(create.toArray(String[]::new));

        for (int round = 0; round < (Rounds.isSoak() ? 12 : 2); round++) {
            try (Lockstep server = serve("-f", format, image())) {
                if (round % 2 == 0) {
                    killAfterUnflushedWrites(server);
                } else {
                    killAmongFlushes(server);
                }
            }
            assertHoldsHistory(format, image());
            assertSoundForQemu(format);
        }

        Tool.succeed("io", "-f", format, "-c", "flush", image());
        assertEquals(List.of(), logs());
        assertHoldsHistory(format, image());
        assertSoundForQemu(format);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void an_image_on_another_server_has_a_log_if_the_export_identifies_itself(boolean isWhole) throws Exception {
        createWithFixedLength();
        // A part of a file has no identity.
        String export = "driver=raw,file.filename=" + image() + (isWhole ? "" : ",size=" + (2 * SIZE - 4096));
        try (Lockstep storage = serve("--image-opts", export);
                Lockstep server = serve("-f", "qcow2", storage.uri())) {
            killAfterUnflushedWrites(server);
            assertEquals(isWhole, logToken() != 0);
            assertHoldsHistory("qcow2", storage.uri());
            Tool.succeed("io", "-f", "qcow2", "-c", "flush", storage.uri());
        }
    }

    @Slow
    @Test
    void writes_survive_on_an_export_that_ends_with_its_killed_client() throws Exception {
        createWithFixedLength();
        String socket = directory.resolve("once.sock").toString();
        try (Lockstep storage = Lockstep.start("nbd", "-k", socket, "-f", "raw", image())) {
            writeAndKill("qcow2", storage.uri());
        }
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", image());
    }

    @Slow
    @Test
    void a_log_is_not_replayed_after_the_export_has_restarted() throws Exception {
        createWithFixedLength();
        try (Lockstep storage = serve("-f", "raw", image())) {
            writeAndKill("qcow2", storage.uri());
        }
        try (Lockstep storage = serve("-f", "raw", image())) {
            Tool.succeed("io", "-f", "qcow2", "-c", "read -P 0 1M 64k", storage.uri());
        }
    }

    @NeedsPeers
    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "vdi"})
    void a_log_is_not_replayed_after_qemu_has_written(String format) throws Exception {
        createAndKill(format);
        Peer.run("qemu-io", "-f", format, "-c", "write -P 9 8M 64k", image()).expectSuccess();

        Peer.Result result =
                Lockstep.run("io", "-f", format, "-c", "read -P 0 1M 64k", "-c", "read -P 9 8M 64k", image());
        result.expectSuccess();
        assertTrue(result.errors().contains("not replaying the unflushed writes"), result::toString);
        assertEquals(List.of(), logs());
        assertSoundForQemu(format);
    }

    @Slow
    @Test
    void a_log_survives_a_new_name_and_mode_and_a_repair() throws Exception {
        createAndKill("qcow2");
        Path log = logs().getFirst();
        assertEquals(Files.getPosixFilePermissions(Path.of(image())), Files.getPosixFilePermissions(log));
        Path renamed = Files.move(Path.of(image()), directory.resolve("renamed"));
        Files.setPosixFilePermissions(renamed, PosixFilePermissions.fromString("rw-rw----"));

        Tool.succeed("img", "check", "-r", "all", renamed.toString());
        assertEquals(List.of(), logs());
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", renamed.toString());
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"mv old new", "cp -a old new", "mkdir new && mv old/* old/.l* new"})
    void a_log_follows_its_qcow2_image(String administration) throws Exception {
        String old = Files.createDirectory(directory.resolve("old")) + "/disk";
        Tool.succeed("img", "create", "-f", "qcow2", old, Integer.toString(SIZE));
        writeAndKill("qcow2", old);

        Peer.run("sh", "-c", "cd %s && %s".formatted(directory, administration)).expectSuccess();
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", directory + "/new/disk");
        assertArrayEquals(
                new String[] {"disk"}, directory.resolve("new").toFile().list());
    }

    @Slow
    @Test
    void a_restored_copy_with_the_same_token_does_not_take_the_log() throws Exception {
        createAndKill("qcow2");
        Path image = Path.of(image());
        Files.setLastModifiedTime(image, FileTime.from(Instant.now().plusSeconds(10)));

        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 0 1M 64k", image());
    }

    @Slow
    @Test
    void a_copy_beside_the_image_does_not_take_its_log() throws Exception {
        createAndKill("qcow2");
        Path copy = Files.copy(Path.of(image()), directory.resolve("copy"));

        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 0 1M 64k", copy.toString());
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", image());
    }

    @Slow
    @Test
    void a_new_overlay_does_not_depend_on_the_log_of_its_backing_image() throws Exception {
        createAndKill("qcow2");
        String top = directory.resolve("top").toString();

        Tool.succeed("img", "create", "-f", "qcow2", "-b", image(), "-F", "qcow2", top);
        assertEquals(List.of(), logs());
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", top);
    }

    @Slow
    @Test
    void a_rebase_that_cannot_store_the_log_of_its_new_backing_image_gives_a_remedy() throws Exception {
        createAndKill("qcow2");
        String top = directory.resolve("top").toString();
        Tool.succeed("img", "create", "-f", "qcow2", "-u", "-b", image(), "-F", "qcow2", top, Integer.toString(SIZE));
        String[] rebase = {"img", "rebase", "-f", "qcow2", "-b", image(), "-F", "qcow2", top};

        assertTrue(Lockstep.run(rebase).toString().contains("img check -r leaks"));
        Tool.succeed("img", "check", "-r", "leaks", image());
        Tool.succeed(rebase);
        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 7 1M 64k", top);
    }

    @Slow
    @Test
    void a_log_of_another_boot_is_deleted() throws Exception {
        createAndKill("qcow2");
        try (FileChannel log = FileChannel.open(logs().getFirst(), StandardOpenOption.WRITE)) {
            log.write(ByteBuffer.allocate(Long.BYTES), 16);
        }

        Tool.succeed("io", "-f", "qcow2", "-c", "read -P 0 1M 64k", image());
        assertEquals(List.of(), logs());
    }

    @Slow
    @Test
    void a_request_that_overflows_the_log_is_committed() {
        Tool.succeed("img", "create", "-f", "qcow2", "-o", "cluster_size=512", "-b", backing(), "-F", "raw", image());
        Lockstep.run("io", "-t", "writeback", "-f", "qcow2", "-c", "write -z 0 24M", "-c", "sigraise 9", image());

        Tool.succeed("io", "-r", "-f", "qcow2", "-c", "read -P 0 0 24M", image());
    }

    private String image() {
        return directory.resolve("disk").toString();
    }

    private String backing() {
        try (FileChannel file = FileChannel.open(
                directory.resolve("base.raw"), StandardOpenOption.CREATE_NEW, StandardOpenOption.WRITE)) {
            for (int offset = 0; offset < SIZE; offset += 1 << 20) {
                History.Write write = history.begin(offset, 1 << 20);
                file.write(write.payload(), offset);
                write.acknowledged();
            }
        } catch (IOException e) {
            throw new AssertionError(e);
        }
        return "base.raw";
    }

    private void createWithFixedLength() throws IOException {
        Tool.succeed("img", "create", "-f", "qcow2", "-o", "cluster_size=4k", image(), Integer.toString(SIZE));
        try (FileChannel file = FileChannel.open(Path.of(image()), StandardOpenOption.WRITE)) {
            file.write(ByteBuffer.allocate(1), 2L * SIZE - 1);
        }
    }

    /// Returns bits 16 to 47 of the autoclear features in the qcow2 header.
    private int logToken() throws IOException {
        return ByteBuffer.wrap(Files.readAllBytes(Path.of(image()))).getInt(90);
    }

    private void createAndKill(String format) {
        Tool.succeed("img", "create", "-f", format, image(), Integer.toString(SIZE));
        writeAndKill(format, image());
    }

    private static void writeAndKill(String format, String name) {
        Lockstep.run("io", "-t", "writeback", "-f", format, "-c", "write -P 7 1M 64k", "-c", "sigraise 9", name);
    }

    private Lockstep serve(String... image) {
        String socket = directory.resolve(random.nextInt(1 << 30) + ".sock").toString();
        return Lockstep.start(
                Stream.concat(Stream.of("nbd", "-t", "-e", "0", "--discard=unmap", "-k", socket), Stream.of(image))
                        .toArray(String[]::new));
    }

    private void killAfterUnflushedWrites(Lockstep server) throws IOException {
        RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())));
        try (disk) {
            for (int count = 0; count < 100; count++) {
                int length = History.SECTOR * (1 + random.nextInt(300));
                long offset = History.SECTOR * random.nextLong((SIZE - length) / History.SECTOR);
                boolean isZero = random.nextInt(4) == 0;
                History.Write write = isZero ? history.beginZero(offset, length) : history.begin(offset, length);
                if (isZero) {
                    disk.zero(offset, length, random.nextBoolean() ? WriteFlag.UNMAP : WriteFlag.NONE);
                } else {
                    disk.write(offset, write.payload(), WriteFlag.NONE);
                }
                write.acknowledged();
            }
            server.kill9();
        }
    }

    private void killAmongFlushes(Lockstep server) {
        int target = history.size() + 50 + random.nextInt(100);
        try (Writers guest = new Writers(server.uri(), random, history, SIZE)) {
            await().until(() -> history.size() >= target || !guest.failures().isEmpty());
            assertEquals(List.of(), guest.failures());
            server.kill9();
            guest.stop();
        }
    }

    /// Reads the image without opening it for writing.
    private void assertHoldsHistory(String format, String name) throws IOException {
        Path copy = directory.resolve("copy.raw");
        Tool.succeed("img", "convert", "-t", "unsafe", "-f", format, "-O", "raw", name, copy.toString());
        ByteBuffer contents = ByteBuffer.wrap(Files.readAllBytes(copy));
        Files.delete(copy);
        List<String> findings = History.verify(contents, history, new History(), History.Cut.AT_THE_END);
        assertEquals(List.of(), findings.stream().limit(10).toList());
    }

    /// Allows leaked clusters, and lazy refcounts that are still to be repaired.
    private void assertSoundForQemu(String format) {
        if (format.equals("overlay")) {
            return;
        }
        Peer.Result info = Peer.run("qemu-img", "info", "-f", format, "--output=json", image());
        info.expectSuccess();
        if (!info.output().contains("\"dirty-flag\": true")) {
            Peer.Result check = Peer.run("qemu-img", "check", "-f", format, image());
            assertTrue(List.of(0, 3, 63).contains(check.exit()), check::toString);
        }
    }

    private List<Path> logs() throws IOException {
        try (Stream<Path> files = Files.list(directory)) {
            return files.filter(it -> it.toString().endsWith(".maplog")).toList();
        }
    }
}
