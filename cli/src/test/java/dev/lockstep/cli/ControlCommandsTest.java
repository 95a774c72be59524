package dev.lockstep.cli;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// How commands find their server, and how they report mistakes. Runs in this process.
@Isolated("replaces the standard streams")
class ControlCommandsTest {
    private static final String KEY = "vm1:" + "01".repeat(16);

    @TempDir
    private Path directory;

    @AutoClose
    private final QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());

    /// Returns the exit status, a space and all output.
    private static String run(String command, Object... values) {
        PrintStream out = System.out;
        PrintStream err = System.err;
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        try (PrintStream both = new PrintStream(output, true, UTF_8)) {
            System.setOut(both);
            System.setErr(both);
            return Main.execute(format(command, values).split(" ", -1)) + " " + output.toString(UTF_8);
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
    }

    @SuppressWarnings("AnnotateFormatMethod")
    private static String format(String template, Object[] values) {
        return template.formatted(values);
    }

    private static void assertHas(String expected, String actual) {
        assertTrue(actual.contains(expected), actual);
    }

    private Path write(String name, String text, Object... values) throws IOException {
        return Files.writeString(directory.resolve(name), format(text, values) + "\n");
    }

    private Address listen(PairTls tls) throws IOException {
        for (String query : List.of("colo-status", "hub-status")) {
            server.register(query, List.of(), (_, _) -> Json.object().put("name", "vm1"));
        }
        Address address = Address.parse("127.0.0.1:0");
        return server.listen(address, tls.server(address));
    }

    @ParameterizedTest
    @ValueSource(strings = {"colo status --json", "hub status --json", "ctl --json colo-status"})
    void a_command_takes_the_address_and_the_key_from_the_servers_file(String command) throws IOException {
        Path keys = write("keys", KEY);
        Address monitor = listen(PairTls.preSharedKeys(keys, "vm1"));
        Path config =
                write("vm1.pair", "disk = $UNSET/d\nmonitor = %s\ntls-psk = %s\ntls-username = vm1", monitor, keys);
        assertEquals("0 {\"name\":\"vm1\"}\n", run(command + " --config %s", config));
    }

    @Test
    void an_error_names_the_alias_by_which_the_command_was_called() {
        for (String command : List.of("colo promote", "colo failover", "vm promote")) {
            assertHas("1 lockstep %s: ".formatted(command), run("%s --monitor unix:%s/none", command, directory));
            assertHas("1 lockstep %s: ".formatted(command), run("%s --wrong", command));
            assertHas("0 Usage: lockstep %s ".formatted(command), run("%s --help", command));
        }
    }

    @Test
    void the_advice_of_a_server_names_the_command_as_it_was_called() throws IOException {
        server.register("colo-failover", List.of(Parameter.required("force", Parameter.Type.BOOLEAN)), (_, _) -> {
            throw new QmpException("run `lockstep colo failover --force`");
        });
        Address monitor = listen(PairTls.NONE);
        assertHas("run `lockstep colo promote --force`", run("colo promote --monitor %s", monitor));
    }

    @Test
    void a_resize_waits_until_a_restarted_node_is_the_primary_again() throws IOException {
        AtomicInteger queries = new AtomicInteger();
        server.register("colo-status", List.of(), (_, _) -> {
            boolean isStarting = queries.updateAndGet(left -> Math.max(0, left - 1)) > 0;
            return Json.object()
                    .put("name", "vm1")
                    .put("role", isStarting ? "secondary" : "primary")
                    .put("state", isStarting ? "waiting" : "running");
        });
        List<Parameter> parameters = List.of(
                Parameter.required("disk", Parameter.Type.STRING), Parameter.required("size", Parameter.Type.INTEGER));
        server.register("colo-grow", parameters, (arguments, _) -> {
            long size = arguments.get("size").longValue();
            if (size == 0) {
                queries.set(4);
            } else if (queries.get() > 0) {
                throw new QmpException("the secondary was asked to grow");
            }
            return Json.object().put("size", size);
        });
        assertEquals(
                "0 vm1: both disks have 1024 bytes\n",
                run("colo resize --monitor %s 1K", server.listen(new Address.Unix(directory.resolve("mon")))));
    }

    @Test
    void a_verification_does_not_take_its_result_from_a_restarted_hub() throws IOException {
        Set<Caller> verifying = ConcurrentHashMap.newKeySet();
        server.register("hub-verify", List.of(), (_, caller) -> Json.object().put("new", verifying.add(caller)));
        // The old hub drops its connection, and a new one knows of no verification.
        server.register("hub-verify-status", List.of(), (_, caller) -> {
            verifying.forEach(Caller::disconnect);
            return Json.array().add(Json.object().put("name", "vm1").put("running", verifying.contains(caller)));
        });
        String result = run("hub verify --monitor %s", server.listen(new Address.Unix(directory.resolve("qmp"))));
        assertTrue(result.startsWith("1 ") && !result.contains("no damage"), result);
    }

    @Test
    void a_hub_rejects_a_journal_limit_whose_unit_is_missing() {
        assertHas(
                "Add a unit, as in 500G",
                run(
                        "hub serve --space 500 --dir %1$s --listen unix:%1$s/a --export unix:%1$s/e --monitor unix:%1$s/m",
                        directory));
    }

    @Test
    void the_monitor_of_a_daemon_is_found_through_its_chardev() throws IOException {
        Address monitor = server.listen(new Address.Unix(directory.resolve("qmp")));
        Path config = write(
                "daemon",
                "chardev = stdio,id=a\nchardev = socket,id=b,path=%s,server=on\nmonitor = chardev=b",
                directory.resolve("qmp"));
        assertEquals(run("ctl --monitor %s query-version", monitor), run("ctl --config %s query-version", config));
        assertHas("lockstep", run("ctl --config %s query-version", config));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
--member a --member b --member c --node a | more than two members need an arbiter
--member a --member b --node c | --node 'c' is not a member; set --node to one of a, b
--member a --member b --node a --peer b:1 | --member replaces --peer
--member a --member b --node a --min-replicas 3 | must be 1 or 2 for a pair
--node a | --node needs --member
--verify-every soon | is not a time: write
""")
    void a_mistake_in_the_members_is_named(String options, String message) {
        assertHas(message, run("colo node --name vm1 --disk d --state s --export unix:e --insecure " + options));
    }

    @Test
    void attach_serves_other_hosts_only_with_tls_or_consent() throws IOException {
        Path file = Files.writeString(
                directory.resolve("vm1.pair"), "name = vm1\nmember = 127.0.0.1\nmember = 127.0.0.2\n");
        assertHas("or pass --insecure", run("colo attach --config %s --export 192.0.2.1:1", file));
    }

    @Test
    void init_writes_a_file_for_each_of_three_hosts_only_with_an_arbiter() throws IOException {
        String init = "colo init --name %s --disk /a --peer-disk /b --peer-disk /c --dir %s alpha bravo charlie";
        assertHas("1 lockstep colo init: more than two hosts need an arbiter", run(init, "vm1", directory));
        assertHas("vm1.peer/charlie/* charlie:", run(init + " --arbiter etcd://e:1", "vm1", directory));
        String third = Files.readString(directory.resolve("vm1.peer/charlie/vm1.pair"));
        assertHas("disk = /c\n", third);
        assertHas("node = charlie\nmember = alpha:10820\nmember = bravo:10820\nmember = charlie:10820\n", third);
        assertHas("ports 10823 and 10824", run(init + " --arbiter etcd://e:1", "vm2", directory));
    }

    @Slow
    @Test
    void mismatched_tls_settings_are_named() throws IOException {
        Path keys = write("keys", KEY);
        Address plain = listen(PairTls.NONE);
        Address any = Address.parse("127.0.0.1:0");
        Address secure = server.listen(any, PairTls.preSharedKeys(keys, "vm1").server(any));
        String withKey = "colo status --monitor %s --tls-psk %s --tls-username %s";
        assertHas("requires TLS", run("colo status --monitor %s", secure));
        assertHas("does not use TLS", run(withKey, plain, keys, "vm1"));
        assertHas("keys differ", run(withKey, secure, write("other", KEY + "ff"), "vm1"));
        assertHas("user name", run(withKey, secure, write("bob", KEY.replace("vm1", "bob")), "bob"));
    }

    @ParameterizedTest
    @CsvSource({
        "colo node --nmae vm1, --name",
        "colo status --monitr unix:x, --monitor",
        "hub serve --dri=x, --dir",
        "agent --disc a=b, --disk",
        "colo failvoer, failover",
        "help colo swichover, switchover"
    })
    void a_misspelling_is_reported_before_missing_options(String command, String suggestion) {
        assertHas("did you mean '%s'?".formatted(suggestion), run(command));
    }

    @ParameterizedTest
    @CsvSource({"serve disk.raw, nbd", "pair, colo", "help pair, colo"})
    void a_word_that_a_new_user_tries_suggests_its_command(String command, String suggestion) {
        assertHas("did you mean '%s'?".formatted(suggestion), run(command));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"nbd", "colo", "colo failover", "img convert"})
    void help_shows_the_help_of_a_command(String command) {
        assertEquals(run(command + " --help"), run("help " + command));
        assertHas("0 Usage: lockstep " + command, run("help " + command));
    }

    @ParameterizedTest
    @ValueSource(strings = {"nbd", "daemon", "colo primary", "colo secondary", "colo node", "hub serve", "agent"})
    void every_server_reads_a_configuration_file(String command) throws IOException {
        assertHas("--metrics=9810", String.join(" ", expand(command + " --config " + write("f", "metrics = 9810"))));
    }

    @Test
    void the_image_of_nbd_comes_from_the_file_unless_the_command_line_has_one() throws IOException {
        String config = "--config=" + write("f", "format = raw\nfile = a.raw");
        assertEquals(List.of("nbd", config, "-tf", "qcow2", "--", "a.raw"), expand("nbd " + config + " -tf qcow2"));
        assertEquals(List.of("nbd", "--format=raw", config, "b.raw"), expand("nbd " + config + " b.raw"));
        assertEquals(List.of("nbd", "--connect=/dev/nbd0"), expand("nbd --con=/dev/nbd0"));
    }

    @Test
    void the_definitions_of_a_daemon_accumulate_in_order() throws IOException {
        String config = "--config=" + write("f", "blockdev = a\nexport = b\nblockdev = c");
        assertEquals(
                List.of("daemon", "--blockdev=a", "--export=b", "--blockdev=c", config, "--export=d"),
                expand("daemon " + config + " --export=d"));
    }

    @Test
    void the_name_of_a_pair_may_be_an_argument() {
        assertEquals(
                List.of("colo", "failover", "--to", "latest", "--pair=vm1"), expand("colo failover --to latest vm1"));
        assertEquals(List.of("colo", "resize", "--pair=vm1", "2G"), expand("colo resize vm1 2G"));
        assertEquals(List.of("colo", "resize", "2G"), expand("colo resize 2G"));
        assertEquals(List.of("ctl", "quit"), expand("ctl quit"));
    }

    private static List<String> expand(String command) {
        String[] words = command.split(" ", -1);
        return List.of(Main.expand(Main.commandLine(words), words));
    }
}
