package dev.lockstep.cli;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Starts a quorum with the command that it had before a replacement. `@` in a command stands for the test's directory.
@Slow
@Isolated("replaces the standard streams")
class QuorumRestartTest {
    private static final String NAME = "quorum:2/3:@a:@b:@c";
    private static final String MONITOR = " --monitor unix:@qmp";
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    private final byte[] data = new byte[SIZE];
    private final Deque<AutoCloseable> servers = new ArrayDeque<>();

    @BeforeEach
    void copyToANewQuorum() throws IOException {
        new Random(1).nextBytes(data);
        Files.write(directory.resolve("source"), data);
        expect(0, "", "copy @source " + NAME);
    }

    @AfterEach
    void stopServers() throws Exception {
        while (!servers.isEmpty()) {
            servers.pop().close();
        }
    }

    @Test
    void the_first_command_follows_two_replacements() throws IOException {
        expect(0, "Replaced @b with @d.\n", "quorum replace " + NAME + " @b @d");
        expect(0, "Replaced @d with @e.\n", "quorum replace " + NAME + " @d @e");
        Files.delete(directory.resolve("b"));

        expect(0, "", "io -f raw -c write\t0\t4k " + NAME);

        expect(0, "quorum:2/3:@a:@e:@c", "quorum status --json " + NAME);
        expect(0, "No errors", "img check -f raw " + NAME);
        assertArrayEquals(read("a"), read("e"));
        assertArrayEquals(data, read("d"));
    }

    @Test
    void a_completed_replacement_can_be_repeated() {
        expect(0, "", "quorum replace " + NAME + " @b @d");

        expect(0, "@b has already been replaced with @d.", "quorum replace " + NAME + " @b @d");
        expect(1, "has no child '@x'", "quorum replace " + NAME + " @x @d");
        expect(1, "has no child '@b'", "quorum replace " + NAME + " @b @a");
    }

    @Test
    void a_node_that_is_given_by_name_is_followed_and_released() throws Exception {
        expect(0, "", "quorum replace " + NAME + " @b @d");
        Daemon daemon = serve();
        for (String name : List.of("a", "b", "c")) {
            execute(daemon, "blockdev-add", "driver=file,node-name=#,filename=@#".replace("#", name));
        }
        String quorum = "driver=quorum,node-name=q,vote-threshold=2,children.0=a,children.1=b,children.2.driver=raw,"
                + "children.2.file=c";

        execute(daemon, "blockdev-add", quorum);

        expect(0, "@d", "quorum status" + MONITOR);
        execute(daemon, "blockdev-del", "node-name=b");
        expect(0, "@d", "ctl" + MONITOR + " --json query-named-block-nodes");
        execute(daemon, "x-blockdev-change", "parent=q,child=children.1");
        execute(daemon, "blockdev-del", "node-name=q");
        assertEquals(2, daemon.graph().nodes().size());
    }

    @Test
    void the_new_child_stays_when_the_nodes_above_it_change() throws Exception {
        expect(0, "", "quorum replace " + NAME + " @b @d");
        Daemon daemon = start();
        execute(daemon, "blockdev-add", "driver=raw,node-name=top,file=q");

        execute(
                daemon,
                "blockdev-reopen",
                "options.0.driver=raw,options.0.node-name=top,options.0.file=q,options.0.read-only=on");
        execute(daemon, "blockdev-del", "node-name=top");
        execute(daemon, "blockdev-snapshot-sync", "node-name=q,snapshot-node-name=top,snapshot-file=@top");

        expect(0, "@d", "img info -U @top");
        expect(0, "identical", "img compare -U @top @source");
    }

    @Test
    void a_new_child_whose_secret_is_missing_stays_offline_until_that_is_added() throws Exception {
        String secret = " --object secret,id=key,data=password ";
        expect(0, "", "img create" + secret + "-f luks -o key-secret=key,iter-time=10 @d 1M");
        String luks = "json:{\"driver\":\"luks\",\"key-secret\":\"key\",\"file\":{\"filename\":\"@d\"}}";
        expect(0, "", "quorum replace --force" + secret + NAME + " @b " + luks);

        Daemon daemon = start();

        expect(2, "secret 'key'", "quorum status" + MONITOR);
        execute(daemon, "object-add", "qom-type=secret,id=key,data=password");
        await().untilAsserted(() -> expect(0, "@d", "quorum status" + MONITOR));
    }

    @Test
    void a_stop_keeps_the_new_child_and_the_next_start_fills_it() throws Exception {
        pauseReplacement(start());
        stopServers();

        Daemon _ = start();

        await().untilAsserted(() -> expect(0, "quorum:2/3:@a:@d:@c", "quorum status --json" + MONITOR));
        assertArrayEquals(data, read("d"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_repeated_command_completes_a_replacement_after_a_crash(boolean running) throws Exception {
        crashDuringReplacement();
        if (running) {
            Daemon _ = start();
        }

        expect(0, " with @d.", "quorum replace" + (running ? MONITOR : " " + NAME) + " @b @d");

        stopServers();
        assertArrayEquals(data, read("d"));
        expect(0, "quorum:2/3:@a:@d:@c", "quorum verify --json " + NAME);
    }

    @ParameterizedTest
    @ValueSource(strings = {"d", "e"})
    void a_replacement_whose_new_child_is_lost_gives_way_to_another(String next) throws Exception {
        crashDuringReplacement();
        Files.delete(directory.resolve("d"));
        Daemon _ = start();
        expect(2, "\"" + NAME + "\"", "quorum status --json" + MONITOR);
        expect(1, "@down", "quorum replace" + MONITOR + " @b nbd+unix:///?socket=@down");
        expect(2, "\"replaces\"", "quorum status --json" + MONITOR);

        expect(0, "Replaced", "quorum replace" + MONITOR + " @b @" + next);

        stopServers();
        assertArrayEquals(data, read(next));
        expect(0, "quorum:2/3:@a:@" + next + ":@c", "quorum verify --json " + NAME);
    }

    @Test
    void a_new_disk_under_the_first_names_follows_no_replacement() throws IOException {
        expect(0, "", "quorum replace " + NAME + " @b @d");

        expect(0, "", "img create --force " + NAME + " 2M");

        expect(0, "\"" + NAME + "\"", "quorum verify --json " + NAME);
        assertArrayEquals(data, read("d"));
        assertEquals(2 * SIZE, read("b").length);
    }

    @Test
    void a_former_child_in_another_quorum_does_not_lead_to_its_successor() throws IOException {
        expect(0, "", "quorum replace " + NAME + " @b @d");
        Files.delete(directory.resolve("b.quorum"));
        Files.write(directory.resolve("x"), data);

        expect(0, "", "io -f raw -c write\t0\t4k quorum:1/2:@b:@x");

        assertArrayEquals(data, read("d"));
        assertArrayEquals(read("b"), read("x"));
        expect(0, "quorum:2/3:@a:@d:@c", "quorum verify --json " + NAME);
    }

    @Test
    void the_first_command_follows_a_former_child_that_has_replaced_another() throws IOException {
        expect(0, "", "quorum replace " + NAME + " @b @d");
        expect(0, "", "quorum replace --force " + NAME + " @c @b");

        expect(0, "", "io -f raw -c write\t0\t4k " + NAME);

        expect(0, "quorum:2/3:@a:@b:@d", "quorum verify --json " + NAME);
        assertArrayEquals(data, read("c"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"c", "e"})
    void a_set_that_is_restored_from_before_a_replacement_keeps_its_data(String third) throws IOException {
        if (!third.equals("c")) {
            expect(0, "", "quorum replace " + NAME + " @c @" + third);
        }
        String name = "quorum:2/3:@a:@b:@" + third;
        Map<String, byte[]> backup = new HashMap<>();
        for (String file : List.of("a", "b", third, "a.quorum", "b.quorum", third + ".quorum")) {
            backup.put(file, read(file));
        }
        expect(0, "", "quorum replace " + name + " @b @d");
        expect(0, "", "io -f raw -c write\t0\t4k " + name);

        for (var file : backup.entrySet()) {
            Files.write(directory.resolve(file.getKey()), file.getValue());
        }

        expect(0, "\"" + name + "\"", "quorum verify --repair --json " + name);
        assertArrayEquals(data, read("a"));
    }

    @Test
    void a_child_of_a_mirror_that_has_missed_a_replacement_is_not_taken_for_restored() throws IOException {
        String mirror = "quorum:1/2:@x:@y";
        expect(0, "", "copy @source " + mirror);
        expect(0, "", "quorum replace " + mirror + " @y @d");
        Files.move(directory.resolve("x"), directory.resolve("away"));
        expect(0, "", "io -f raw -c write\t-P9\t0\t4k " + mirror);
        expect(0, "", "quorum replace " + mirror + " @d @e");
        Files.move(directory.resolve("away"), directory.resolve("x"));

        expect(0, "", "io -f raw -c read\t-P9\t0\t4k " + mirror);
    }

    @Test
    void a_running_quorum_keeps_its_file_when_another_takes_the_name_of_a_former_child() throws Exception {
        Daemon _ = start();
        expect(0, "", "quorum replace" + MONITOR + " @a @d");
        expect(0, "", "copy --force @source quorum:1/2:@a:@x");

        expect(0, "", "quorum replace" + MONITOR + " @b @e");

        stopServers();
        expect(0, "quorum:2/3:@d:@e:@c", "quorum verify --json quorum:2/3:@d:@b:@c");
        expect(0, "quorum:1/2:@a:@x", "quorum verify --json quorum:1/2:@a:@x");
    }

    @NeedsRoot
    @Test
    void a_device_is_guarded_until_its_state_is_deleted_and_forgets_an_erased_disk() throws Exception {
        Path file = Files.write(directory.resolve("device"), new byte[SIZE]);
        String device = Host.run("losetup", "--find", "--show", file.toString()).strip();
        servers.push(() -> Host.run("losetup", "--detach", device));
        String name = " quorum:1/2:@x:" + device;
        expect(0, "", "copy @source" + name);
        expect(0, "", "img create --force" + name + " 1M");
        expect(0, "", "io -f raw -c read\t-P\t0\t0\t1M" + name);
        expect(0, "All children agree", "quorum verify" + name);

        String write = "io -f raw -c write\t0\t4k " + device;
        String error = new CommandRunner(directory).expect(1, "one child of a quorum", write);

        Files.delete(Path.of(error.replaceFirst("(?s).*delete its state file (\\S*).*", "$1")));
        expect(0, "", write);
    }

    @NeedsRoot
    @Test
    void a_device_stays_exclusive_when_it_is_reopened() throws Exception {
        Path file = Files.write(directory.resolve("device"), new byte[SIZE]);
        String device = Host.run("losetup", "--find", "--show", file.toString()).strip();
        servers.push(() -> Host.run("losetup", "--detach", device));
        Files.write(directory.resolve("x"), new byte[SIZE]);
        expect(0, "", "copy @source quorum:1/2:@x:" + device);
        Daemon daemon = serve();
        String child = "#driver=host_device,#node-name=child,#filename=" + device;
        execute(
                daemon,
                "blockdev-add",
                "driver=quorum,node-name=q,vote-threshold=1,children.0.driver=file,children.0.filename=@x,"
                        + child.replace("#", "children.1."));

        for (String direct : List.of("on", "off")) {
            execute(daemon, "blockdev-reopen", (child + ",#cache.direct=" + direct).replace("#", "options.0."));
            assertTrue(ExclusiveDevices.isClaimed(Path.of(device)));
            expect(0, "All children agree", "quorum verify" + MONITOR);
        }

        execute(daemon, "blockdev-del", "node-name=q");
        assertFalse(ExclusiveDevices.isClaimed(Path.of(device)));
    }

    /// Begins to replace `b` with `d`, and pauses the job before that is in sync.
    private void pauseReplacement(Daemon daemon) throws Exception {
        List<Gate> children = List.copyOf(
                Objects.requireNonNull(daemon.graph().node("q")).children().values());
        children.forEach(Gate::shut);
        try {
            execute(daemon, "quorum-replace", "job-id=j,node-name=q,child=@b,target=@d");
            await().untilAsserted(() -> expect(2, "\"replaces\"", "quorum status --json" + MONITOR));
            execute(daemon, "job-pause", "id=j");
        } finally {
            children.forEach(Gate::open);
        }
        await().untilAsserted(() -> expect(0, "paused", "ctl" + MONITOR + " query-jobs"));
    }

    /// Leaves the files as a kill of the server would, with some data in the new child.
    private void crashDuringReplacement() throws Exception {
        pauseReplacement(start());
        List<Path> files = new ArrayList<>(HostStates.usual().find(List.of(expand("@a"))));
        assertFalse(files.isEmpty());
        Stream.of("a", "b", "c", "d").forEach(it -> files.add(directory.resolve(it + ".quorum")));
        Map<Path, byte[]> contents = new HashMap<>();
        for (Path file : files) {
            contents.put(file, Files.readAllBytes(file));
        }
        stopServers();
        for (var file : contents.entrySet()) {
            Files.write(file.getKey(), file.getValue());
        }
        Files.write(directory.resolve("d"), new byte[] {data[0], data[1]}, StandardOpenOption.WRITE);
    }

    private Daemon start() throws Exception {
        Daemon daemon = serve();
        daemon.execute("blockdev-add", QuorumTree.child(expand(NAME)).with("node-name", "q"));
        return daemon;
    }

    private Daemon serve() throws IOException {
        QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
        Daemon daemon = new Daemon(monitor);
        servers.push(monitor);
        servers.push(daemon);
        Address _ = monitor.listen(new Address.Unix(directory.resolve("qmp")));
        return daemon;
    }

    private void execute(Daemon daemon, String command, String arguments) throws Exception {
        daemon.execute(command, KeyValues.parse(expand(arguments)));
    }

    private byte[] read(String file) throws IOException {
        return Files.readAllBytes(directory.resolve(file));
    }

    private String expand(String text) {
        return text.replace("@", directory + "/");
    }

    /// Runs a command, in which a tab stands for a space inside an argument.
    private void expect(int status, String fragment, String command) {
        new CommandRunner(directory).expect(status, fragment, command);
    }
}
