package dev.lockstep.cli;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.Slow;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// `--key-file` in the commands that create and serve a named quorum, and in `colo init`.
@Slow
@Isolated("replaces the standard streams")
class EncryptedQuorumTest {
    private static final int MIB = 1 << 20;
    private static final String KEY = " --key-file @1/q.key";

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

    @Test
    void the_key_reaches_a_second_host_which_takes_over_only_with_it() throws IOException {
        quorum.create(0, "Keep a copy elsewhere", "--size 4M 127.0.0.1:@3/a.raw 127.0.0.2:@4/b.raw" + KEY);
        quorum.join(2, 1);
        Path key = directory.resolve("2/q.key");
        String secret = Files.readString(key);
        assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(key)));
        Path config = directory.resolve("2/q.quorum");
        String options = Files.readString(config);
        Files.writeString(config, options.replace("key-file", "# key-file"));
        assertDoesNotStart("this host has none");
        Files.writeString(config, options);
        Files.writeString(key, "fedcba9876543210fedcba9876543210");
        assertDoesNotStart("another encryption key");
        Files.delete(key);
        assertDoesNotStart("is missing");
        Files.writeString(key, secret);

        quorum.start(2, 1);
        assertTrue(quorum.awaitHealthy(1).contains("Encryption: LUKS"));
        assertSize(2, 4 * MIB);
        quorum.write(2, 1, 'x');
        quorum.run(2, 0, "The disk has %d bytes".formatted(8 * MIB), "resize 8M");
        quorum.run(1, 0, "The disk has %d bytes".formatted(9 * MIB), "resize +1M");
        quorum.run(2, 0, "", "takeover");
        quorum.awaitHealthy(2);
        assertSize(1, 9 * MIB);
        quorum.assertBlock(1, 1, 'x');
        quorum.assertBlock(2, 2000, 0);
        quorum.run(2, 0, "", "verify");
        assertNowhere(List.of("x".repeat(16), secret), "3", "4");
    }

    @Test
    void a_backup_holds_cipher_text_and_restores_only_where_that_is_decrypted() throws IOException {
        quorum.create(0, "Created the key", "--size 64M @2/a.raw @3/b.raw" + KEY);
        quorum.start(1);
        quorum.awaitHealthy(1);
        String backup = "backup run --monitor unix:@1/q.qmp --repo @4/repo";
        quorum.write(1, 1, 'x');
        quorum.runner.expect(0, "full", backup);
        quorum.write(1, 2, 'y');
        quorum.runner.expect(0, "incremental", backup);
        assertNowhere(List.of("x".repeat(16), "y".repeat(16)), "4");
        try (Stream<Path> files = Files.list(directory.resolve("4/repo"))) {
            assertTrue(files.mapToLong(it -> it.toFile().length()).sum() < 2 * MIB);
        }

        quorum.write(1, 1, 'z');
        String restore = "backup restore --repo @4/repo --force nbd+unix:///%s?socket=@1/q.sock";
        quorum.runner.expect(1, "NAME/encrypted", restore.formatted("q"));
        quorum.runner.expect(0, "restored", restore.formatted("q/encrypted"));
        quorum.assertBlock(1, 1, 'x');
        quorum.run(1, 0, "", "resize +4M");
        quorum.runner.expect(1, "holds cipher text", restore.formatted("q"));

        quorum.stop(1);
        for (String file : List.of("q.quorum", "q.psk")) {
            Files.delete(directory.resolve("1/" + file));
        }
        quorum.runner.expect(0, "restored", "backup restore --repo @4/repo @2/c.raw");
        quorum.create(1, "it is encrypted", "@2/c.raw @3/d.raw");
        quorum.create(1, "is wrong", "@2/c.raw @3/d.raw --key-file @1/new.key");
        assertFalse(Files.exists(directory.resolve("1/new.key")));
        quorum.create(0, "from the data in", "@2/c.raw @3/d.raw" + KEY);
        quorum.start(1);
        quorum.assertBlock(1, 2, 'y');
    }

    @Test
    void a_running_quorum_refuses_the_backup_of_another_disk_and_a_child_beside_its_key() throws IOException {
        quorum.create(0, "", "--size 4M @2/a.raw @3/b.raw" + KEY);
        quorum.start(1);
        quorum.write(1, 1, 'x');
        quorum.runner.expect(0, "full", "backup run --monitor unix:@1/q.qmp --repo @4/repo");
        quorum.stop(1);
        for (String file : List.of("q.quorum", "q.psk")) {
            Files.delete(directory.resolve("1/" + file));
        }
        quorum.create(0, "", "--size 4M @2/c.raw @3/d.raw --key-file @1/other.key");
        quorum.start(1);
        quorum.write(1, 1, 'y');

        String restore = "backup restore --repo @4/repo --force nbd+unix:///q/encrypted?socket=@1/q.sock";
        quorum.runner.expect(1, "another encrypted disk", restore);
        quorum.assertBlock(1, 1, 'y');
        quorum.run(1, 1, "on the same drive", "add @1/e.raw");
        assertFalse(Files.exists(directory.resolve("1/e.raw")));
        quorum.run(1, 0, "", "add @4/e.raw");
        assertEquals(-1, Files.mismatch(directory.resolve("2/c.raw"), directory.resolve("4/e.raw")));
    }

    @Test
    void a_key_beside_an_image_and_a_disk_with_plain_data_are_refused() throws IOException {
        quorum.create(1, "on the same drive", "--size 4M @2/a.raw @3/b.raw --key-file @3/q.key");
        assertFalse(Files.exists(directory.resolve("3/q.key")));
        Files.writeString(directory.resolve("2/a.raw"), "x".repeat(4 * MIB));
        quorum.create(1, "lockstep img convert", "@2/a.raw @3/b.raw" + KEY);
        assertEquals("x".repeat(4 * MIB), Files.readString(directory.resolve("2/a.raw")));
    }

    @Test
    void colo_init_gives_the_key_to_the_peer() throws IOException {
        quorum.runner.expect(0, "Created the key", "colo init --name p --dir @1 --disk @2/p.raw alpha bravo" + KEY);
        assertEquals(-1, Files.mismatch(directory.resolve("1/q.key"), directory.resolve("1/p.peer/p.key")));
        assertTrue(Files.readString(directory.resolve("1/p.pair")).contains("1/q.key"));
        assertTrue(Files.readString(directory.resolve("1/p.peer/p.pair")).contains("1/p.key"));
    }

    private void assertDoesNotStart(String cause) {
        int _ = ServerProcess.runEmbedded(() -> quorum.run(2, 1, cause, "serve").length(), _ -> fail("it has started"));
    }

    private void assertSize(int host, long bytes) throws IOException {
        try (RemoteDevice disk = quorum.connect(host)) {
            assertEquals(bytes, disk.size());
        }
    }

    private void assertNowhere(List<String> secrets, String... directories) throws IOException {
        for (String each : directories) {
            try (Stream<Path> files = Files.walk(directory.resolve(each))) {
                for (Path file : files.filter(Files::isRegularFile).toList()) {
                    String text = Files.readString(file, ISO_8859_1);
                    assertTrue(secrets.stream().noneMatch(text::contains), file.toString());
                }
            }
        }
    }
}
