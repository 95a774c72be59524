package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.node.ObjectNode;

/// Compares `lockstep info` with nbdinfo 1.22 on the same servers.
@NeedsPeers
class InfoIT {
    private static final ObjectMapper JSON = new ObjectMapper();

    @TempDir
    Path directory;

    @Test
    void output_matches_nbdinfo_for_our_server() throws IOException {
        Path disk = image("raw");
        try (Lockstep server = Lockstep.start(
                "nbd",
                "-f",
                "raw",
                "-t",
                "-e",
                "0",
                "-x",
                "disk",
                "-D",
                "some words",
                "-k",
                directory.resolve("s").toString(),
                disk.toString())) {
            compare(server.uri(), "base:allocation");
        }
    }

    @Test
    void output_matches_nbdinfo_for_qemu_nbd() throws IOException {
        Path disk = image("qcow2");
        Peer.run("qemu-img", "bitmap", "--add", disk.toString(), "b").expectSuccess();
        try (PeerServer server = PeerServer.startIn(
                directory,
                "qemu-nbd",
                "-f",
                "qcow2",
                "-t",
                "-e",
                "0",
                "-A",
                "-B",
                "b",
                "-x",
                "x",
                "-D",
                "some \"words\"",
                "-k",
                "SOCKET",
                disk.toString())) {
            compare(server.uri("x"), "base:allocation", "qemu:allocation-depth", "qemu:dirty-bitmap:b");
            compareAnswers(server.uri("x"));
        }
    }

    @Test
    void output_matches_nbdinfo_for_an_old_read_only_server() throws IOException {
        try (Lockstep server = Lockstep.start(
                "nbd",
                "-f",
                "raw",
                "-rt",
                "-e0",
                "--degrade",
                "no-structured",
                "-k",
                directory.resolve("s").toString(),
                image("raw").toString())) {
            compareText(server.uri());
            compareAnswers(server.uri());
        }
    }

    @Test
    void output_matches_nbdinfo_for_nbdkit() throws IOException {
        String[] empty = {"--", "[", "nbdkit", "memory", "0", "]"};
        assertEquals(Debian13.run("nbdinfo", empty).expectSuccess().output(), info(empty), "no bytes");
        try (PeerServer server = PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "memory", "1025")) {
            compare(server.uri(), "base:allocation");
        }
    }

    @Test
    void output_matches_nbdinfo_for_servers_that_cannot_be_queried() throws IOException {
        for (String old : List.of("--mask-handshake=0", "--oldstyle")) {
            try (PeerServer server =
                    PeerServer.startIn(directory, "nbdkit", old, "-f", "-U", "SOCKET", "memory", "1M")) {
                compareText(server.uri());
                compareJson(server.uri(), "--json");
            }
        }
    }

    @Test
    void every_address_of_a_host_is_tried_unless_options_restrict_them() throws IOException {
        Path hosts = directory.resolve("hosts");
        Files.writeString(hosts, "127.0.0.1 both\n::1 both\n");
        try (Lockstep server = Lockstep.start(
                "nbd", "-f", "raw", "-t", "-b", "::1", "-p", "0", image("raw").toString())) {
            String port = server.uri().replaceAll(".*]:([0-9]+)/.*", "$1");
            assertEquals("3145728\n", where(hosts, "info", "--size", "nbd://both:" + port));
            String options = "driver=nbd,server.host=both,server.port=%s,server.".formatted(port);
            String[] ask = {"img", "info", "--image-opts"};
            for (String way : List.of("ipv4=off", "ipv6=on,server.to=65535", "keep-alive=off")) {
                assertTrue(where(hosts, ask[0], ask[1], ask[2], options + way).contains("3 MiB"), way);
            }
            for (String way : List.of("ipv6=off", "ipv4=on", "ipv4=off,server.ipv6=off", "numeric=on")) {
                assertEquals("", where(hosts, ask[0], ask[1], ask[2], options + way), way);
            }
        }
    }

    /// Returns the output of a command that resolves host names from the given file.
    private static String where(Path hosts, String... arguments) {
        List<String> command = new ArrayList<>(List.of(
                "env",
                "LOCKSTEP_NO_BUILD=1",
                "JDK_JAVA_OPTIONS=-Djdk.net.hosts.file=" + hosts,
                Lockstep.ROOT.resolve("lockstep").toString()));
        command.addAll(List.of(arguments));
        return Peer.run(command.toArray(String[]::new)).output();
    }

    @Test
    void failures_give_a_one_line_error() {
        try (PeerServer server = PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "memory", "1M")) {
            String uri = server.uri();
            assertRefused("no metadata context 'a:b'", "--map=a:b", uri);
            assertRefused("unknown feature 'fly'", "--can", "fly", uri);
            assertRefused("one of --list, --size", "--size", "--list", uri);
            assertRefused("--totals requires --map", "--totals", uri);
        }
        assertRefused("there is no socket", "nbd+unix:///?socket=/nonexistent");
        assertRefused("it does not begin with nbd://", "disk.raw");
    }

    @Test
    void a_format_is_detected_from_its_first_bytes() throws IOException {
        Path disk = image("qcow2");
        try (PeerServer server =
                PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "file", disk.toString())) {
            compareText(server.uri());
            assertTrue(info(server.uri()).contains("\tcontent: QEMU QCOW"));
        }
    }

    @Test
    void an_endless_map_is_printed_until_the_reader_closes_the_pipe() {
        String reported = Peer.run(
                        "/bin/bash",
                        "-c",
                        "LOCKSTEP_NO_BUILD=1 \"$1\" info --map -- [ nbdkit sparse-random 1T ] | head -2",
                        "bash",
                        Lockstep.ROOT.resolve("lockstep").toString())
                .expectSuccess()
                .output();
        assertEquals(2, reported.lines().count(), reported);
    }

    @Test
    void the_map_and_properties_are_on_the_lines_that_scripts_expect() throws IOException {
        String[] half = {"[", "nbdkit", "data", "data=1", "size=512k", "]"};
        for (String[] options : new String[][] {{"--map", "--totals"}, {"--map", "--json"}, {"--map"}}) {
            String[] all = Stream.concat(Stream.of(options), Stream.of(half)).toArray(String[]::new);
            assertEquals(Debian13.run("nbdinfo", all).expectSuccess().output(), info(all));
        }
        String facts = info("--json", "[", "nbdkit", "memory", "1M", "]");
        assertTrue(facts.contains("\"export-size\": 1048576,\n"), facts);
    }

    /// Creates an image with data, a hole, and data at the end.
    private Path image(String format) {
        Path disk = directory.resolve("disk." + format);
        Peer.run("qemu-img", "create", "-q", "-f", format, disk.toString(), "3M")
                .expectSuccess();
        Peer.run("qemu-io", "-f", format, "-c", "write -P 1 0 64k", "-c", "write -P 2 2M 1M", disk.toString())
                .expectSuccess();
        return disk;
    }

    private static void compare(String uri, String... contexts) throws IOException {
        compareJson(uri, "--json");
        compareJson(uri, "--json", "--list");
        compareText(uri);
        compareText(uri, "--list");
        compareText(uri, "--size");
        compareText(uri, "--uri");
        for (String context : contexts) {
            String map = "--map=" + context;
            compareText(uri, map);
            compareText(uri, map, "--totals");
            compareJson(uri, map, "--json");
            compareTotals(uri, map);
        }
        compareText(uri, "--map");
    }

    private static void compareAnswers(String uri) {
        for (String asked : List.of(
                "--can cache",
                "--can connect",
                "--can df",
                "--can fast-zero",
                "--can flush",
                "--can fua",
                "--can MultiConn",
                "--can read",
                "--has structured_reply",
                "--have sr",
                "--has eh",
                "--has block-status-payload",
                "--can trim",
                "--can write",
                "--cannot zero",
                "--is read-only",
                "--isnt readonly",
                "--is rotational",
                "--is tls")) {
            String[] words = asked.split(" ", -1);
            assertEquals(
                    Debian13.run("nbdinfo", words[0], words[1], uri).exit(),
                    Tool.run("info", words[0], words[1], uri).exit(),
                    asked);
        }
    }

    private static void compareJson(String uri, String... options) throws IOException {
        assertEquals(
                JSON.readTree(nbdinfo(uri, options)),
                JSON.readTree(info(arguments(uri, options))),
                String.join(" ", options));
    }

    /// nbdinfo rounds the percentages.
    private static void compareTotals(String uri, String map) throws IOException {
        JsonNode ours = JSON.readTree(info(map, "--totals", "--json", uri));
        JsonNode theirs = JSON.readTree(nbdinfo(uri, map, "--totals", "--json"));
        assertEquals(theirs.size(), ours.size());
        for (int i = 0; i < ours.size(); i++) {
            ObjectNode our = (ObjectNode) ours.get(i);
            ObjectNode their = (ObjectNode) theirs.get(i);
            assertEquals(
                    their.remove("percent").asDouble(), our.remove("percent").asDouble(), 0.001);
            assertEquals(their, our);
        }
    }

    private static void compareText(String uri, String... options) {
        assertEquals(nbdinfo(uri, options), info(arguments(uri, options)), String.join(" ", options));
    }

    private static String[] arguments(String uri, String... options) {
        List<String> arguments = new ArrayList<>(List.of(options));
        arguments.add(uri);
        return arguments.toArray(String[]::new);
    }

    private static String nbdinfo(String uri, String... options) {
        return Debian13.run("nbdinfo", arguments(uri, options)).expectSuccess().output();
    }

    private static String info(String... arguments) {
        List<String> command = new ArrayList<>(List.of("info"));
        command.addAll(List.of(arguments));
        return Tool.succeed(command.toArray(String[]::new));
    }

    private static void assertRefused(String words, String... arguments) {
        List<String> command = new ArrayList<>(List.of("info"));
        command.addAll(List.of(arguments));
        String output = Tool.run(command.toArray(String[]::new)).expectErrorLine();
        assertTrue(output.contains(words), output);
    }
}
