package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A quorum of a local file and the exports of real servers.
@NeedsRoot
class QuorumExportsIT {
    private static final int NOBODY = 65_534;

    @TempDir
    private Path directory;

    private final Deque<AutoCloseable> servers = new ArrayDeque<>();

    @AfterEach
    void stopServers() throws Exception {
        while (!servers.isEmpty()) {
            servers.pop().close();
        }
    }

    @Test
    void a_clean_restart_reads_next_to_nothing_of_two_large_exports() {
        Namespace network = new Namespace();
        servers.push(network);
        network.run("ip", "link", "set", "lo", "up").expectSuccess();
        create("100G");
        for (String name : List.of("b", "c")) {
            String port = name.equals("b") ? "10901" : "10902";
            keep(Lockstep.start(network, "nbd", "-f", "raw", "-t", "-b", "127.0.0.1", "-p", port, path(name)));
        }
        String[] command = serving("nbd://127.0.0.1:10901", "nbd://127.0.0.1:10902");
        Lockstep first = keep(Lockstep.start(network, command));
        io(first, "write -P 7 0 32M");
        assertEquals(0, first.terminate());

        long before = traffic(network);
        Lockstep second = keep(Lockstep.start(network, command));
        assertEquals("in-sync in-sync in-sync", children("state"));
        assertEquals("unchanged unchanged unchanged", children("admission"));
        long bytes = traffic(network) - before;
        assertTrue(bytes > 0 && bytes < 16 << 20, bytes + " bytes");
        io(second, "read -P 7 0 32M");
    }

    @Test
    void an_idle_quorum_reports_each_export_of_a_rolling_restart() {
        create("8M");
        List<Lockstep> exports = List.of(export(Releases.TESTED, "b"), export(Releases.TESTED, "c"));
        Lockstep quorum = keep(Lockstep.start(serving(uri("b"), uri("c"))));
        io(quorum, "write -P 7 0 1M");

        for (int index = 0; index < 2; index++) {
            int child = index + 1;
            assertEquals(0, exports.get(index).terminate());
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() -> !children("state").split(" ", -1)[child].equals("in-sync"));
            Lockstep _ = export(Releases.TESTED, index == 0 ? "b" : "c");
            awaitInSync();
        }
        io(quorum, "write -P 8 0 1M");
        assertEquals("similar identified identified", children("admission"));
    }

    @Test
    void the_previous_release_and_nbdkit_are_children() throws IOException {
        create("8M");
        Lockstep previous = export(Releases.launcher(Releases.PREVIOUS), "b");
        Process nbdkit = Peer.start(directory.resolve("log"), "nbdkit", "-f", "-U", path("c.sock"), "file", path("c"));
        servers.push(() -> nbdkit.destroyForcibly().waitFor());
        await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("c.sock")));
        String[] command = serving(uri("b"), uri("c"));
        Lockstep first = keep(Lockstep.start(command));
        io(first, "write -P 7 0 1M");
        assertEquals(0, first.terminate());

        Lockstep second = keep(Lockstep.start(command));
        assertEquals("unchanged unchanged similar", children("admission"));
        assertTrue(Files.exists(directory.resolve("b.quorum")));

        assertEquals(0, previous.terminate());
        io(second, "write -P 8 1M 1M");
        Lockstep _ = export(Releases.TESTED, "b");
        awaitInSync();
        assertTrue(Files.exists(directory.resolve("b.quorum")));
        assertEquals(-1, Files.mismatch(directory.resolve("a"), directory.resolve("b")));
    }

    @Test
    void commands_of_root_do_not_lock_the_owner_of_the_images_out() throws IOException {
        create("8M");
        for (String name : List.of("a", "b")) {
            Files.setAttribute(directory.resolve(name), "unix:uid", NOBODY);
            Files.setAttribute(directory.resolve(name), "unix:mode", 0640);
        }
        Lockstep _ = export(Releases.TESTED, "b");
        String name = "quorum:2/3,repair:%s:%s:%s".formatted(path("a"), uri("b"), path("c"));

        for (String command : List.of("info", "map")) {
            Tool.succeed("img", command, "-f", "raw", name);
            assertFalse(Files.exists(directory.resolve("a.quorum")), command);
        }
        Tool.succeed("io", "-f", "raw", "-c", "write 0 4k", name);
        for (String state : List.of("a.quorum", "b.quorum")) {
            assertEquals(NOBODY, Files.getAttribute(directory.resolve(state), "unix:uid"));
            assertEquals(0640, (int) Files.getAttribute(directory.resolve(state), "unix:mode") & 0777);
        }
    }

    private void create(String size) {
        Peer.run("truncate", "-s", size, path("a"), path("b"), path("c")).expectSuccess();
    }

    private String path(String name) {
        return directory.resolve(name).toString();
    }

    private String uri(String name) {
        return "nbd+unix:///?socket=" + path(name + ".sock");
    }

    private Lockstep keep(Lockstep server) {
        servers.push(server);
        return server;
    }

    private Lockstep export(Path launcher, String name) {
        return keep(Lockstep.start(launcher, "nbd", "-f", "raw", "-t", "-k", path(name + ".sock"), path(name)));
    }

    private String[] serving(String second, String third) {
        return "nbd -f raw -t -k %1$s/disk.sock --monitor unix:%1$s/qmp quorum:2/3:%1$s/a:%2$s:%3$s"
                .formatted(directory, second, third)
                .split(" ", -1);
    }

    private static void io(Lockstep server, String command) {
        Tool.succeed("io", "-f", "raw", "-c", command, "-c", "flush", server.uri());
    }

    private String children(String field) {
        try (Monitor monitor = new Monitor("unix:" + path("qmp"))) {
            return monitor.execute("query-quorum", "{}")
                    .valueStream()
                    .map(it -> it.path(field).asString())
                    .collect(Collectors.joining(" "));
        }
    }

    private void awaitInSync() {
        await().atMost(Lockstep.RUN_LIMIT)
                .untilAsserted(() -> assertEquals("in-sync in-sync in-sync", children("state")));
    }

    private static long traffic(Namespace network) {
        return Long.parseLong(network.run("cat", "/sys/class/net/lo/statistics/rx_bytes")
                .output()
                .strip());
    }
}
