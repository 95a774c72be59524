package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// `lockstep disk` with signals, and with other servers.
@Slow
class DiskIT {
    @TempDir
    private Path directory;

    private Lockstep serve(String name, String image) {
        return serve(name, image, "--cache=writeback");
    }

    private Lockstep serve(String name, String image, String option) {
        Path socket = directory.resolve(name);
        return Lockstep.start(
                "nbd",
                "-t",
                option,
                "-k",
                socket.toString(),
                "--monitor",
                "unix:" + socket + ".qmp",
                directory.resolve(image).toString());
    }

    private Peer.Result run(String command) {
        return Lockstep.runIn(
                directory, (command + (command.startsWith("disk") ? " --monitor unix:a.qmp" : "")).split(" ", -1));
    }

    @Test
    void an_interrupt_ends_a_move_to_a_server_that_hangs() throws Exception {
        byte[] data = new byte[8 << 20];
        new Random(Seeds.get()).nextBytes(data);
        Files.write(directory.resolve("old"), data);
        Files.write(directory.resolve("new"), new byte[data.length]);
        Path log = directory.resolve("log");
        try (Lockstep _ = serve("a", "old");
                Lockstep target = serve("b", "new")) {
            Process move = Lockstep.launch(
                    log, "disk", "move", "--rate=100k", "--monitor=unix:" + directory.resolve("a.qmp"), target.uri());
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.readString(log).contains("KiB of"));
            target.signal("STOP");
            Peer.run("kill", "-INT", Long.toString(move.pid())).expectSuccess();
            assertNotEquals(0, move.waitFor());
            assertTrue(Files.readString(log).contains("is incomplete"), Files.readString(log));
            target.signal("CONT");
            run("disk move nbd+unix:///?socket=b").expectSuccess();
            assertArrayEquals(data, Files.readAllBytes(directory.resolve("new")));
        }
    }

    @Test
    void a_snapshot_below_a_running_clone_is_not_deletable() throws Exception {
        Path image = Files.write(directory.resolve("vm"), new byte[1 << 20]);
        Path clone = Files.createDirectory(directory.resolve("other")).resolve("clone");
        try (Lockstep _ = serve("a", "vm")) {
            run("disk snapshot top").expectSuccess();
            Tool.succeed("img", "create", "-f", "qcow2", "-b", image.toString(), "-F", "raw", clone.toString());
            try (Lockstep _ = serve("b", "other/clone")) {
                String output = run("disk pull").expectSuccess().output();
                assertTrue(output.contains("Keep " + image), output);
            }
        }
    }

    @Test
    void only_a_move_keeps_the_writes_of_a_temporary_snapshot() throws Exception {
        Path image = Files.write(directory.resolve("vm"), new byte[1 << 20]);
        try (Lockstep server = serve("a", "vm", "-s")) {
            Tool.succeed("io", "-f", "raw", "-c", "write -P 7 0 1M", server.uri());
            for (String command : List.of("merge", "pull", "move vm")) {
                assertTrue(run("disk " + command).errors().contains("discards its writes"), command);
            }
            run("disk move --force kept").expectSuccess();
        }
        Tool.succeed("io", "-f", "raw", "-c", "read -P 7 0 1M", directory + "/kept");
        assertArrayEquals(new byte[1 << 20], Files.readAllBytes(image));
    }

    @Test
    void a_repeated_merge_spares_the_template() throws Exception {
        Path template = Files.write(directory.resolve("template"), new byte[1 << 20]);
        Files.createDirectory(directory.resolve("other"));
        for (String image : List.of("vm", "other/vm")) {
            Tool.succeed(
                    "img", "create", "-f", "qcow2", "-b", template.toString(), "-F", "raw", directory + "/" + image);
        }
        try (Lockstep server = serve("a", "vm")) {
            assertTrue(run("disk snapshot vm").errors().contains("Choose another name"));
            run("disk snapshot top").expectSuccess();
            Tool.succeed("io", "-f", "raw", "-c", "write -P 7 0 1M", server.uri());
        }
        try (Lockstep _ = serve("a", "vm")) {
            assertTrue(run("disk snapshot top").errors().contains("lacks those writes"));
            assertTrue(run("disk merge").expectSuccess().output().contains("Can be deleted: " + directory + "/top"));
        }
        Files.delete(directory.resolve("top"));
        try (Lockstep server = serve("a", "vm");
                Lockstep _ = serve("b", "other/vm")) {
            run("disk merge").expectSuccess();
            assertTrue(run("disk merge --force --base template").errors().contains("lockstep disk pull"));
            Tool.succeed("io", "-f", "raw", "-c", "read -P 7 0 1M", server.uri());
        }
        assertArrayEquals(new byte[1 << 20], Files.readAllBytes(template));
    }
}
