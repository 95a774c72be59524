package dev.lockstep.it.daemon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Compares `lockstep daemon` with qemu-storage-daemon, and changes its graph under load.
@NeedsPeers
class StorageDaemonIT {
    private static final String OURS = StorageDaemon.OURS;
    private static final String THEIRS = "qemu-storage-daemon";
    private static final int SIZE = 32 << 20;

    /// Typical management commands, including failing ones. Each line has a command and its arguments.
    private static final String SCRIPT = """
        blockdev-add {"driver":"file","node-name":"f","filename":"disk.qcow2"}
        blockdev-add {"driver":"qcow2","node-name":"d","file":"f"}
        blockdev-add {"driver":"qcow2","node-name":"d","file":"f"}
        blockdev-del {"node-name":"f"}
        blockdev-del {"node-name":"none"}
        block-export-add {"type":"nbd","id":"e","node-name":"d"}
        nbd-server-start {"addr":{"type":"unix","data":{"path":"nbd.sock"}}}
        nbd-server-start {"addr":{"type":"unix","data":{"path":"nbd.sock"}}}
        block-export-add {"type":"nbd","id":"e","node-name":"d","writable":true}
        block-export-add {"type":"nbd","id":"e","node-name":"d","name":"other"}
        block-export-add {"type":"nbd","id":"e2","node-name":"d"}
        block-export-add {"type":"nbd","id":"e3","node-name":"f","writable":true}
        block-export-add {"type":"nbd","id":"e4","node-name":"d","name":"second"}
        block-export-add {"type":"nbd","id":"e5"}
        block-export-add {"type":"nbd","id":"e5","node-name":"d","writable":"yes"}
        block-export-add {"type":"carrier-pigeon","id":"e5","node-name":"d"}
        blockdev-del {"node-name":"d"}
        no-such-command {}
        object-add {"qom-type":"throttle-group","id":"t","limits":{"iops-total":1000}}
        object-add {"qom-type":"throttle-group","id":"t"}
        blockdev-add {"driver":"throttle","node-name":"slow","file":"d","throttle-group":"t"}
        object-del {"id":"t"}
        blockdev-del {"node-name":"slow"}
        object-del {"id":"t"}
        object-del {"id":"t"}
        block-export-del {"id":"e4"}
        block-export-del {"id":"e4"}
        blockdev-add {"driver":"null-co","node-name":"n1","size":1048576,"read-zeroes":true}
        blockdev-add {"driver":"null-co","node-name":"n2","size":1048576,"read-zeroes":true}
        blockdev-add {"driver":"null-co","node-name":"2n"}
        blockdev-add {"driver":"quorum","node-name":"q","vote-threshold":1,"children":["n1"]}
        x-blockdev-change {"parent":"q","node":"n2"}
        x-blockdev-change {"parent":"q","node":"n2"}
        x-blockdev-change {"parent":"q","child":"children.0"}
        x-blockdev-change {"parent":"q","child":"children.0"}
        x-blockdev-change {"parent":"n1","node":"n2"}
        x-blockdev-change {"parent":"q"}
        block-export-add {"type":"nbd","id":"eq","node-name":"q","writable":true}
        blockdev-reopen {"options":[{"driver":"null-co","node-name":"n2","size":1048576,"read-only":true}]}
        blockdev-del {"node-name":"n1"}
        block-export-del {"id":"eq"}
        blockdev-del {"node-name":"q"}
        blockdev-del {"node-name":"n2"}
        """;

    private static final String END = """
        nbd-server-stop {}
        nbd-server-stop {}
        query-block-exports {}
        block_resize {"node-name":"d","size":67108864}
        blockdev-del {"node-name":"d"}
        blockdev-del {"node-name":"f"}
        query-named-block-nodes {}
        """;

    @TempDir
    private Path directory;

    @Test
    void a_script_gives_the_same_results_as_with_qemu_storage_daemon() throws Exception {
        List<String> theirs = run(THEIRS);
        List<String> ours = run(OURS);
        for (int line = 0; line < theirs.size(); line++) {
            assertEquals(theirs.get(line), ours.get(line));
        }
        assertEquals(theirs.size(), ours.size());
    }

    @Test
    void only_the_guest_related_commands_of_qemu_10_are_absent() throws Exception {
        Set<String> absent = commands(Debian13.program(THEIRS));
        absent.removeAll(commands(OURS));
        assertEquals(
                "blockdev-set-active chardev-add chardev-change chardev-remove chardev-send-break ringbuf-read ringbuf-write",
                String.join(" ", absent));
    }

    private Set<String> commands(String program) throws Exception {
        try (StorageDaemon daemon = StorageDaemon.start(directory, program);
                Monitor monitor = daemon.monitor()) {
            return new TreeSet<>(monitor.execute("query-commands", "{}").findValuesAsString("name"));
        }
    }

    /// Returns the result or the error class of each command.
    private List<String> run(String program) throws Exception {
        Path image = directory.resolve("disk.qcow2");
        Files.deleteIfExists(image);
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", image.toString(), "32M")
                .expectSuccess();
        List<String> outcomes = new ArrayList<>();
        try (StorageDaemon daemon = StorageDaemon.start(directory, program);
                Monitor monitor = new Monitor("unix:" + directory.resolve("qmp.sock"))) {
            play(monitor, SCRIPT, outcomes);
            String uri = "nbd+unix:///d?socket=" + directory.resolve("nbd.sock");
            Guest.run(uri, "write -P 5 1000 3000", "flush", "read -P 5 1000 3000");
            play(monitor, END, outcomes);
            long deleted = monitor.events().stream()
                    .filter(event -> event.path("event").asString().equals("BLOCK_EXPORT_DELETED"))
                    .count();
            outcomes.add("exports deleted: " + deleted);
            monitor.execute("quit", "{}");
            assertTrue(daemon.process().waitFor(1, TimeUnit.MINUTES));
            outcomes.add("status " + daemon.process().exitValue());
            outcomes.add("pid file " + Files.exists(directory.resolve("pid")));
        }
        Peer.run("qemu-img", "check", "-q", image.toString()).expectSuccess();
        return outcomes;
    }

    private static void play(Monitor monitor, String script, List<String> outcomes) {
        for (String line : script.lines().toList()) {
            String command = line.substring(0, line.indexOf(' '));
            JsonNode reply = monitor.attempt(command, line.substring(command.length()));
            JsonNode error = reply.path("error").path("class");
            outcomes.add(line + ": " + (error.isMissingNode() ? "done" : error.asString()));
        }
    }

    @Test
    void nodes_change_while_fio_writes_and_verifies() throws Exception {
        Path disk = directory.resolve("disk.raw");
        try (RandomAccessFile file = new RandomAccessFile(disk.toFile(), "rw")) {
            file.setLength(SIZE);
        }
        Path overlay = directory.resolve("overlay.qcow2");
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", overlay.toString(), "32M")
                .expectSuccess();
        try (StorageDaemon _ = StorageDaemon.start(
                        directory,
                        OURS,
                        "--blockdev",
                        "driver=file,node-name=f,filename=disk.raw",
                        "--blockdev",
                        "driver=raw,node-name=d,file=f",
                        "--nbd-server",
                        "addr.type=unix,addr.path=nbd.sock",
                        "--export",
                        "type=nbd,id=e,node-name=d,writable=on");
                Monitor monitor = new Monitor("unix:" + directory.resolve("qmp.sock"))) {
            Process fio = Peer.start(
                    directory.resolve("fio.log"),
                    "fio",
                    "--name=verify",
                    "--ioengine=nbd",
                    "--uri=nbd+unix:///d?socket=" + directory.resolve("nbd.sock"),
                    "--rw=randwrite",
                    "--bsrange=512-64k",
                    "--iodepth=16",
                    "--size=" + SIZE,
                    "--verify=crc32c",
                    "--verify_state_save=0",
                    "--verify_fatal=1",
                    "--do_verify=1");
            int changes = 0;
            for (; fio.isAlive(); changes++) {
                change(monitor, changes);
            }
            assertEquals(0, fio.waitFor(), () -> read(directory.resolve("fio.log")));
            assertTrue(changes > 5, "it was over after %d changes".formatted(changes));
        }
    }

    /// Reopens each node on the path to the disk in turn, then redirects the writes to an overlay.
    private static void change(Monitor monitor, int number) {
        String discard = number % 2 == 0 ? "unmap" : "ignore";
        monitor.execute("blockdev-reopen", """
            {"options": [
              {"driver": "file", "node-name": "f", "filename": "disk.raw", "discard": "%s"}]}\
            """.formatted(discard).replace("\n", ""));
        if (number == 3) {
            monitor.execute(
                    "blockdev-add",
                    "{\"driver\": \"qcow2\", \"node-name\": \"o\", \"backing\": null, \"file\":"
                            + " {\"driver\": \"file\", \"filename\": \"overlay.qcow2\"}}");
            monitor.execute("blockdev-snapshot", "{\"node\": \"d\", \"overlay\": \"o\"}");
        }
    }

    @Test
    void startup_failures_give_a_one_line_error() {
        for (List<String> wrong : List.of(
                List.of("--blockdev", "driver=file,node-name=f,filename=none"),
                List.of("--export", "type=nbd,id=e,node-name=f"),
                List.of("--nbd-server", "addr.type=unix"),
                List.of("--monitor", "chardev=none"),
                List.of("--chardev", "socket,id=c,host=0.0.0.0,port=0,server=on,wait=off"),
                List.of("--blockdev", "{'driver':"))) {
            List<String> command = new ArrayList<>(List.of("daemon"));
            command.addAll(wrong);
            String sentence =
                    Lockstep.runIn(directory, command.toArray(String[]::new)).expectErrorLine();
            assertTrue(sentence.contains(wrong.getFirst()), sentence);
        }
    }

    @Test
    void ctl_prints_human_and_machine_readable_output() throws Exception {
        try (StorageDaemon _ = StorageDaemon.start(directory, OURS)) {
            String monitor = "--monitor=unix:" + directory.resolve("qmp.sock");
            Lockstep.runIn(
                            directory,
                            "ctl",
                            monitor,
                            "blockdev-add",
                            "driver=null-co",
                            "node-name=n",
                            "size=1M",
                            "read-only=on")
                    .expectSuccess();
            Peer.Result nodes = Lockstep.runIn(directory, "ctl", monitor, "--json", "query-named-block-nodes");
            assertTrue(nodes.expectSuccess().output().contains("\"virtual-size\":1048576"));
            String wrong = Lockstep.runIn(directory, "ctl", monitor, "block_resize", "node-name=n", "size=big")
                    .expectErrorLine();
            assertTrue(wrong.contains("'size'"), wrong);
        }
    }

    @Test
    void a_plain_server_has_the_same_monitor() throws Exception {
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[1 << 20]);
        String address = "unix:" + directory.resolve("qmp.sock");
        String socket = directory.resolve("nbd.sock").toString();
        try (Lockstep server =
                        Lockstep.start("nbd", "-t", "-f", "raw", "-k", socket, "--monitor", address, disk.toString());
                Monitor monitor = new Monitor(address)) {
            Guest.run(server.uri(), "write -P 1 0 4k");
            monitor.execute(
                    "blockdev-reopen",
                    ("{\"options\": [{\"driver\": \"file\", \"node-name\": \"%s\", \"filename\":"
                                    + " \"%s\", \"discard\": \"unmap\"}]}")
                            .formatted(
                                    monitor.execute("query-block", "{}")
                                            .at("/0/inserted/node-name")
                                            .asString(),
                                    disk));
            Guest.run(server.uri(), "read -P 1 0 4k", "discard 0 64k", "read -P 0 0 64k");
            Guest.run(server.uri(), "write -P 1 0 4k");
            monitor.execute(
                    "blockdev-snapshot-sync",
                    "{\"device\": \"disk\", \"snapshot-file\": \"%s\"}".formatted(directory.resolve("new.qcow2")));
            Guest.run(server.uri(), "write -P 2 0 4k", "read -P 2 0 4k");
            monitor.execute("quit", "{}");
            assertEquals(0, server.await());
        }
        assertEquals(1, Files.readAllBytes(disk)[0]);
        Peer.run(
                        "qemu-io",
                        "-c",
                        "read -P 2 0 4k",
                        directory.resolve("new.qcow2").toString())
                .expectSuccess();
    }

    @Test
    void names_of_commands_and_arguments_complete_in_bash() throws Exception {
        Path script = Files.writeString(directory.resolve("complete.bash"), """
            eval "$("$1" ctl --completion)"
            for typed in "query-block-e" "block-export-del m" "block-export-del mode=h"; do
              COMP_LINE="$1 ctl --monitor unix:qmp.sock $typed" COMP_POINT=1000
              _lockstep_ctl && echo "${COMPREPLY[*]}"
            done
            """);
        try (StorageDaemon _ = StorageDaemon.start(directory, OURS)) {
            Peer.Result completed = Peer.run(
                    new ProcessBuilder(
                                    "bash",
                                    script.toString(),
                                    Lockstep.ROOT.resolve("lockstep").toString())
                            .directory(directory.toFile()),
                    Lockstep.RUN_LIMIT);
            assertEquals(
                    "query-block-exports\nmode=\nhard\n",
                    completed.expectSuccess().output());
        }
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            throw new AssertionError(e);
        }
    }
}
