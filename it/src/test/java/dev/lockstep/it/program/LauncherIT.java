package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the launcher shell script.
@NeedsPeers
class LauncherIT {
    private static final Path LAUNCHER = Lockstep.ROOT.resolve("lockstep");

    @TempDir
    Path directory;

    @Test
    void the_launcher_runs_from_any_directory_and_through_links() throws IOException {
        Path link = Files.createSymbolicLink(directory.resolve("link"), LAUNCHER);
        Path second = Files.createSymbolicLink(directory.resolve("second"), Path.of("link"));
        assertRuns(run(directory, Map.of(), link.toString(), "--version"));
        assertRuns(run(directory, Map.of(), "./" + second.getFileName(), "--version"));
        Files.delete(second);
        Files.delete(link);
    }

    @Test
    void it_runs_from_a_path_with_spaces() throws IOException {
        Path home = Files.createDirectory(directory.resolve("a path with spaces"));
        Path copy = Files.copy(LAUNCHER, home.resolve("lockstep"));
        Path program = Files.createSymbolicLink(home.resolve("cli"), Lockstep.ROOT.resolve("cli"));
        assertRuns(run(home, Map.of(), copy.toString(), "--version"));
        Files.delete(program);
    }

    @ParameterizedTest
    @CsvSource({"'', unset", "7, 7"})
    void a_child_inherits_only_the_users_tuning_of_malloc(String given, String inherited) {
        String check = "test ${MALLOC_ARENA_MAX-unset} = " + inherited;
        Lockstep.run(Map.of("MALLOC_ARENA_MAX", given), "nbd", "-f", "raw", "--run", check, "null-co://")
                .expectSuccess();
    }

    @Test
    void an_invalid_java_home_is_ignored() {
        Map<String, String> nowhere = Map.of("JAVA_HOME", "/nonexistent");
        assertRuns(run(directory, nowhere, LAUNCHER.toString(), "--version"));
        Map<String, String> file = Map.of("JAVA_HOME", "/etc/passwd");
        assertRuns(run(directory, file, LAUNCHER.toString(), "--version"));
    }

    /// Covers the environments of cron and systemd, and a locale that is not installed. The name uses bash escapes,
    /// because the test itself may run in such an environment.
    @Test
    void names_are_utf_8_whatever_the_locale() {
        String script = "unset LC_ALL LC_CTYPE LANG; truncate -s 1M $'\\xc3\\xa9.raw' && "
                + LAUNCHER
                + " img info -f raw $'\\xc3\\xa9.raw' && LC_ALL=C "
                + LAUNCHER
                + " copy $'\\xc3\\xa9.raw' null: && LC_ALL=xx_XX.UTF-8 "
                + LAUNCHER
                + " img info -f raw $'\\xc3\\xa9.raw'";
        assertEquals(
                "",
                run(directory, Map.of(), "bash", "-c", script).expectSuccess().errors());
    }

    /// A crashing JVM prints its report on standard output, where the ready line is expected.
    @Test
    void jvm_output_is_not_mistaken_for_the_ready_line_of_a_background_server() {
        Peer.Result result = run(
                directory,
                Map.of("LOCKSTEP_JAVA_OPTS", "-Xlog:gc+init"),
                LAUNCHER.toString(),
                "nbd",
                "--fork",
                "-k",
                "socket",
                "-f",
                "raw",
                "none.raw");
        assertEquals(1, result.exit(), result::errors);
        assertTrue(result.errors().contains("[gc,init]"), result::errors);
    }

    /// The JVM's class loading log shows when parsing is about to start. Interpreter-only mode prolongs the
    /// parsing.
    @Test
    void a_server_stopped_while_parsing_its_command_line_exits_0() throws Exception {
        Path output = directory.resolve("output");
        Path classes = directory.resolve("classes.log");
        String socket = directory.resolve("socket").toString();
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[512]);
        Process server = Lockstep.launch(
                output,
                Map.of("LOCKSTEP_JAVA_OPTS", "-Xint -Xlog:class+load:file=" + classes),
                "nbd",
                "-f",
                "raw",
                "-t",
                "-k",
                socket,
                disk.toString());
        try {
            await().atMost(Duration.ofMinutes(1))
                    .pollInterval(Duration.ofMillis(5))
                    .until(() -> Files.exists(classes) && reads(classes));
            server.destroy();
            // The server may or may not have become ready, because the JVM handles signals asynchronously.
            assertEquals(0, server.waitFor());
        } finally {
            server.destroyForcibly();
        }
    }

    @Test
    void a_server_in_the_background_of_a_script_handles_sigint() {
        String script = LAUNCHER
                + " nbd -t -f raw -k \"$PWD/socket\" null-co:// >ready &"
                + " until grep -q ready: ready; do sleep 0.1; done; kill -INT $!; wait $! && ! [ -e socket ]";
        run(directory, Map.of(), "bash", "-c", script).expectSuccess();
    }

    /// Detects parsing by the proxy classes of the option annotations. They are not in the class cache, whose
    /// classes may be loaded before the program starts.
    private static boolean reads(Path classes) throws IOException {
        return Files.readString(classes).contains("jdk.proxy");
    }

    @Test
    void a_missing_jdk_gives_a_one_line_installation_hint() throws IOException {
        Path copy = Files.copy(LAUNCHER, directory.resolve("lockstep"));
        Path toolchain = Path.of("cli/src/build/toolchain.sh");
        Files.createDirectories(directory.resolve(toolchain).getParent());
        String script = Files.readString(Lockstep.ROOT.resolve(toolchain));
        Files.writeString(directory.resolve(toolchain), script.replace("needed=25", "needed=250"));
        String printed =
                run(directory, Map.of(), "bash", copy.toString(), "demo").expectErrorLine();
        assertTrue(printed.startsWith("lockstep: no JDK 250 or newer was found"), printed);
        assertTrue(printed.contains("apt-get install openjdk-250-jdk-headless"), printed);
    }

    @Test
    void a_daemon_started_through_a_link_has_qemus_process_name_and_version() throws IOException {
        Path link = Files.createSymbolicLink(directory.resolve("qemu-storage-daemon"), LAUNCHER);
        String options = " --daemonize --pidfile pid --chardev socket,id=c,path=qmp,server=on,wait=off --monitor c";
        run(directory, Map.of(), (link + options).split(" ", -1)).expectSuccess();
        String pid = Files.readString(directory.resolve("pid")).strip();
        ProcessHandle daemon = ProcessHandle.of(Long.parseLong(pid)).orElseThrow();
        try (Monitor monitor = new Monitor("unix:" + directory.resolve("qmp"))) {
            assertEquals("qemu-storage-da\n", Files.readString(Path.of("/proc", pid, "comm")));
            assertTrue(Files.readString(Path.of("/proc", pid, "cmdline")).startsWith(link + "\0"));
            assertEquals(
                    7, monitor.execute("query-version", "{}").at("/qemu/major").asInt());
        } finally {
            daemon.destroy();
        }
        await().until(() -> !Files.exists(directory.resolve("pid")));
        Files.delete(link);
    }

    @Test
    void a_link_named_after_a_qemu_program_acts_as_that_program() throws IOException {
        Path link = Files.createSymbolicLink(directory.resolve("qemu-img"), LAUNCHER);
        List<String> words = commandLine(link.toString(), "check", "disk.raw");
        assertTrue(words.contains("-Dlockstep.name=qemu-img"), words::toString);
        assertEquals(List.of("check", "disk.raw"), words.subList(words.size() - 2, words.size()));
        List<String> options = options(words);
        assertEquals(options, options(commandLine(LAUNCHER.toString(), "img", "check", "disk.raw")));
        assertNotEquals(options, options(commandLine(LAUNCHER.toString(), "check", "disk.raw")));
        Files.delete(link);
    }

    @ParameterizedTest
    @CsvSource({
        "--version, '', tool",
        "copy nbd://a b, '', tool",
        "copy nbds://a b, '', default",
        "info nbds://a, '', tool",
        "img create -o key-secret=s a, '', default",
        "daemon --object tls-creds-psk, '', server-heap daemon",
        "colo node, '', server-heap pair",
        "colo node, -Xmx8g, server-heap pair",
        "colo node, -Xmx64m, pair",
        "cluster serve, '', host host-g1",
        "cluster serve, -XX:+UseSerialGC, host host-other-gc"
    })
    void the_command_line_selects_the_option_files(String command, String options, String files) throws IOException {
        String script = "LOCKSTEP_JAVA_OPTS=" + options + " \"$0\" " + command;
        List<String> names = commandLine("bash", "-c", script, LAUNCHER.toString()).stream()
                .filter(word -> word.startsWith("@"))
                .map(word -> word.replaceAll(".*/|\\.options", ""))
                .toList();
        assertEquals("java " + files, String.join(" ", names));
    }

    private static List<String> options(List<String> commandLine) {
        return commandLine.stream()
                .filter(word -> word.startsWith("-X") || word.startsWith("@"))
                .toList();
    }

    @ParameterizedTest
    @ValueSource(strings = {"<&-", ">&-", "2>&-", "<&- >&-", "<&- >&- 2>&-"})
    void messages_are_never_written_to_a_disk_image(String closed) throws IOException {
        serveWithClosed(closed, List.of(LAUNCHER.toString()));
    }

    /// With its class cache, the JVM has almost no files open when the program starts.
    @Test
    void messages_are_never_written_to_a_disk_image_without_the_launcher() throws IOException {
        List<String> words = new ArrayList<>(commandLine(LAUNCHER.toString(), "nbd"));
        words.removeLast();
        words.removeIf(word -> word.startsWith("-Dlockstep.") || word.equals("-Xrs"));
        words.addFirst(Path.of(System.getProperty("java.home"), "bin/java").toString());
        serveWithClosed("<&- >&-", words);
    }

    private void serveWithClosed(String closed, List<String> program) throws IOException {
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[4096]);
        String script = "\"$@\" nbd -v -f raw -t -k \"$PWD/socket\" disk.raw "
                + closed
                + " & until [ -S socket ]; do sleep 0.1; done;"
                + " qemu-io -f raw -c 'read 0 4k' 'nbd+unix:///?socket=socket'; kill $!; wait $!";
        List<String> words = new ArrayList<>(List.of("bash", "-c", script, "bash"));
        words.addAll(program);
        run(directory, Map.of(), words.toArray(String[]::new)).expectSuccess();
        assertArrayEquals(new byte[4096], Files.readAllBytes(disk));
    }

    /// Returns the JVM command line that the launcher would use.
    private List<String> commandLine(String... command) throws IOException {
        Path java = directory.resolve("jdk/bin/java");
        if (!Files.exists(java)) {
            Files.createDirectories(java.getParent());
            Files.writeString(java, "#!/bin/sh\nprintf '%s\\n' \"$@\"\n");
            Peer.run("chmod", "+x", java.toString()).expectSuccess();
            Files.writeString(directory.resolve("jdk/release"), "JAVA_VERSION=\"25.0.1\"\n");
        }
        return run(directory, Map.of("JAVA_HOME", directory.resolve("jdk").toString()), command)
                .expectSuccess()
                .output()
                .lines()
                .toList();
    }

    private static void assertRuns(Peer.Result result) {
        result.expectSuccess();
        assertTrue(result.output().startsWith("lockstep "), result.output());
        assertEquals("", result.errors());
    }

    private static Peer.Result run(Path directory, Map<String, String> more, String... command) {
        ProcessBuilder builder = new ProcessBuilder(command).directory(directory.toFile());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        builder.environment().putAll(more);
        return Peer.run(builder, Duration.ofMinutes(1));
    }
}
