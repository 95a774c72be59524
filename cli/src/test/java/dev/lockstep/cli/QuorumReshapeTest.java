package dev.lockstep.cli;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.Slow;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Deque;
import java.util.List;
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

/// `lockstep quorum add`, `remove` and `resize`. `@` in a command stands for the test's directory.
@Slow
@Isolated("replaces the standard streams")
class QuorumReshapeTest {
    private static final String MIRROR = "quorum:1/2:@a:@b";
    private static final String THREE = "quorum:2/3:@a:@b:@c";
    private static final String EXPORT = "nbd+unix:///?socket=@c.sock";
    private static final String WITH_EXPORT = "quorum:2/3:@a:@b:" + EXPORT;
    private static final String MONITOR = " --monitor unix:@qmp ";
    private static final String SECRET = " --object secret,id=key,data=password ";
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    private final byte[] data = new byte[SIZE];
    private final Deque<AutoCloseable> servers = new ArrayDeque<>();

    @BeforeEach
    void writeSource() throws IOException {
        new Random(1).nextBytes(data);
        Files.write(directory.resolve("source"), data);
    }

    @AfterEach
    void stopServers() throws Exception {
        while (!servers.isEmpty()) {
            servers.pop().close();
        }
    }

    @Test
    void the_first_command_follows_from_one_child_to_three_and_to_another_one() throws IOException {
        String single = "quorum:1/1:@a";
        expect(0, "", "copy @source @a");

        expect(0, "Added @b. The threshold is 1 of 2.", "quorum add " + single + " @b");
        expect(0, "The threshold is 2 of 3.", "quorum add " + single + " @c");
        expect(0, "Removed @a. The threshold is 1 of 2.", "quorum remove " + single + " @a");
        expect(0, "The threshold is 1 of 1.", "quorum remove " + single + " @b");
        expect(1, "fewer children", "quorum remove " + single + " @c");

        expect(0, "identical", "img compare @source " + single);
        expect(0, "", "io -f raw -c write\t-P\t7\t0\t4k " + single);
        assertEquals(7, read("c")[0]);
        assertArrayEquals(data, read("a"));
        expect(1, "contains", "quorum add " + single + " @a");
        expect(0, "1 of 2", "quorum add --force " + single + " @a");
        assertArrayEquals(read("c"), read("a"));
        expect(0, "healthy, threshold 1 of 2", "quorum status " + single);
    }

    @Test
    void a_recorded_threshold_applies_unless_the_present_children_are_named_with_another() {
        expect(0, "", "copy @source " + THREE);

        expect(1, "between 1 and", "quorum add --threshold 5 " + THREE + " @d");
        assertFalse(Files.exists(directory.resolve("d")));
        expect(0, "3 of 4", "quorum add " + THREE + " @d");
        expect(0, "3 of 3", "quorum remove --threshold 3 " + THREE + " @d");

        expect(0, "", "io -f raw -c write\t0\t4k quorum:1/3:@a:@b:@c");
        expect(0, "threshold 1 of 3", "quorum status quorum:1/3:@a:@b:@c");
        expect(0, "threshold 3 of 3", "quorum status " + THREE);
    }

    @Test
    void a_host_without_the_servers_file_follows_a_removal_and_names_an_added_child() throws IOException {
        expect(0, "", "copy @source " + THREE);
        expect(0, "", "quorum remove " + THREE + " @c");
        forgetServerFile();
        expect(0, "healthy, threshold 1 of 2", "quorum status " + THREE);

        expect(0, "", "quorum add " + THREE + " @d");
        forgetServerFile();

        expect(
                1,
                "the threshold 2 and these children: [@a (up to date), @b (up to date), @d",
                "quorum status " + MIRROR);
        expect(0, "healthy, threshold 2 of 3", "quorum status quorum:2/3:@a:@b:@d");
    }

    @Test
    void an_absent_child_is_removed_but_not_the_only_copy_of_a_write() throws Exception {
        expect(0, "", "copy @source " + MIRROR);
        move("b", "away");
        expect(0, "", "io -f raw -c write\t0\t4k " + MIRROR);
        start(MIRROR);

        expect(1, "no other child is up to date", "quorum remove" + MONITOR + "@a");
        expect(0, "1 of 1", "quorum remove" + MONITOR + "@b");

        stopServers();
        move("away", "b");
        move("a", "away");
        expect(1, "@a", "io -f raw -c read\t0\t4k " + MIRROR);
    }

    @Test
    void an_addition_counts_for_no_threshold_and_continues_after_a_restart() throws Exception {
        expect(0, "", "copy @source " + MIRROR);
        Daemon daemon = start(MIRROR);
        List<Gate> children = List.copyOf(
                Objects.requireNonNull(daemon.graph().node("q")).children().values());
        children.forEach(Gate::shut);
        try {
            execute(daemon, "quorum-add", "job-id=j,node-name=q,target=@c");
            await().untilAsserted(() ->
                    expect(2, "threshold 1 of 2, adding a child", "quorum status" + MONITOR.stripTrailing()));
            execute(daemon, "job-pause", "id=j");
        } finally {
            children.forEach(Gate::open);
        }
        await().untilAsserted(() -> expect(0, "paused", "ctl" + MONITOR + "query-jobs"));
        stopServers();

        start(MIRROR);

        awaitStatus("healthy, threshold 2 of 3");
        assertArrayEquals(data, read("c"));
    }

    @Test
    void files_and_exports_grow_and_one_that_is_away_grows_when_it_returns() throws Exception {
        Files.write(directory.resolve("c"), new byte[SIZE]);
        export(true);
        expect(0, "", "copy @source quorum:1/2:@a:@b");
        expect(0, "", "quorum add " + MIRROR + " " + EXPORT);
        expect(0, "The disk has 2097152 bytes.", "quorum resize " + MIRROR + " +1M");
        assertArrayEquals(Arrays.copyOf(data, 2 * SIZE), read("c"));
        stopServers();
        start(MIRROR);

        expect(0, "The disk has 3145728 bytes.", "quorum resize" + MONITOR + "3M");
        expect(0, "The disk has 3145728 bytes.", "quorum resize" + MONITOR + "3M");
        expect(1, "cannot shrink", "quorum resize" + MONITOR + "2M");
        export(true);

        awaitStatus("healthy, threshold 2 of 3");
        for (String child : List.of("a", "b", "c")) {
            assertArrayEquals(Arrays.copyOf(data, 3 * SIZE), read(child));
        }
    }

    @Test
    void a_fixed_export_must_be_enlarged_first_and_its_old_data_is_zeroed() throws Exception {
        Stream.of("a", "b", "c").forEach(it -> expect(0, "", "copy @source @" + it));
        export(false);

        expect(
                1,
                EXPORT + " cannot grow by itself. Enlarge it by at least 1048576",
                "quorum resize " + WITH_EXPORT + " 2M");
        assertArrayEquals(data, read("a"));

        stopServers();
        byte[] larger = Arrays.copyOf(data, 3 * SIZE);
        Arrays.fill(larger, SIZE, 3 * SIZE, (byte) 9);
        Files.write(directory.resolve("c"), larger);
        export(false);
        expect(0, "The disk has 2097152 bytes.", "quorum resize " + WITH_EXPORT + " 2M");
        assertArrayEquals(Arrays.copyOf(data, 2 * SIZE), Arrays.copyOf(read("c"), 2 * SIZE));
        assertArrayEquals(Arrays.copyOf(data, 2 * SIZE), read("a"));
    }

    @Test
    void the_size_is_that_of_a_format_above_the_quorum() {
        expect(0, "", "img convert -f raw -O qcow2 @source " + THREE);

        expect(1, "Pass that format with -f", "quorum resize " + THREE + " 1G");
        expect(0, "The disk has 3145728 bytes.", "quorum resize -f qcow2 " + THREE + " +2M");

        expect(0, "3145728", "img info -f qcow2 " + THREE);
        expect(0, "No errors", "img check -f qcow2 " + THREE);
    }

    @Test
    void the_size_is_that_of_an_encryption_above_the_quorum() {
        expect(0, "", "img create" + SECRET + "-f luks -o key-secret=key,iter-time=10 " + MIRROR + " 1M");
        String image = "--image-opts driver=luks,key-secret=key,file.filename=" + MIRROR;

        expect(0, "The disk has 3145728 bytes.", "quorum resize" + SECRET + image + " 3M");

        expect(0, "3145728", "img info" + SECRET + image);
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "luks"})
    void children_with_a_format_gain_zeroes(String format) {
        boolean isLuks = format.equals("luks");
        String child = "driver=" + format + (isLuks ? ",key-secret=key" : "") + ",file.filename=@";
        String mirror = "--image-opts driver=quorum,vote-threshold=1";
        for (String index : List.of("0", "1")) {
            String options = isLuks ? " -o key-secret=key,iter-time=10" : "";
            expect(0, "", "img create" + SECRET + "-f " + format + options + " @" + index + " 1M");
            mirror += ("," + child + index).replace(",", ",children." + index + ".");
        }
        expect(0, "", "io" + SECRET + "-c write\t0\t1M " + mirror);

        expect(0, "The disk has 2097152 bytes.", "quorum resize" + SECRET + mirror + " 2M");

        for (String index : List.of("0", "1")) {
            expect(0, "", "io" + SECRET + "-r -c read\t-P\t0\t1M\t1M --image-opts " + child + index);
        }
    }

    private void export(boolean resizes) throws IOException {
        Path image = directory.resolve("c");
        FileDevice file = FileDevice.open(FileOptions.of(image));
        Export export = new Export("", new Gate(file));
        LocalSite site = LocalSite.served(image, it -> it);
        NbdServer server = NbdServer.start(Exports.withSites(_ -> site, resizes ? export.withResizing() : export));
        servers.addLast(server);
        servers.addLast(file);
        server.listen(new Address.Unix(directory.resolve("c.sock")));
    }

    private Daemon start(String quorum) throws Exception {
        QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
        Daemon daemon = new Daemon(monitor);
        servers.push(monitor);
        servers.push(daemon);
        Address _ = monitor.listen(new Address.Unix(directory.resolve("qmp")));
        daemon.execute("blockdev-add", QuorumTree.child(expand(quorum)).with("node-name", "q"));
        return daemon;
    }

    private void awaitStatus(String fragment) {
        await().untilAsserted(() -> expect(0, fragment, "quorum status" + MONITOR.stripTrailing()));
    }

    private void forgetServerFile() throws IOException {
        HostStates.usual()
                .forget(Stream.of("@a", "@b", "@c", "@d").map(this::expand).toList());
    }

    private void execute(Daemon daemon, String command, String arguments) throws Exception {
        daemon.execute(command, KeyValues.parse(expand(arguments)));
    }

    private void move(String from, String to) throws IOException {
        Files.move(directory.resolve(from), directory.resolve(to));
    }

    private byte[] read(String file) throws IOException {
        return Files.readAllBytes(directory.resolve(file));
    }

    private String expand(String text) {
        return new CommandRunner(directory).expand(text);
    }

    private void expect(int status, String fragment, String command) {
        new CommandRunner(directory).expect(status, fragment, command);
    }
}
