package dev.lockstep.cli;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Collection;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// `lockstep quorum`, and the image commands on a quorum. `@` in a command stands for the test's directory.
@Isolated("replaces the standard streams")
class QuorumCommandsTest {
    private static final String NAME = "quorum:2/3,repair:@a:@b:@c";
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
    void a_lost_child_is_reported_and_replaced() throws IOException {
        expect(0, "healthy, threshold 2 of 3", "quorum status " + NAME);
        Files.delete(directory.resolve("b"));
        Files.delete(directory.resolve("b.quorum"));

        expect(2, "State files: 3", "quorum status " + NAME);
        expect(2, "\"offline\"", "quorum status --json " + NAME);
        expect(0, "quorum:2/3,repair:@a:@d:@c", "quorum replace --json " + NAME + " @b @d");

        assertArrayEquals(data, read("d"));
        expect(0, "All children agree", "quorum verify quorum:2/3:@a:@d:@c");
    }

    @Slow
    @Test
    void a_child_is_replaced_under_its_own_name() throws IOException {
        expect(1, "--force", "quorum replace " + NAME + " @b @b");
        corrupt("b", 1);
        expect(0, "Replaced @b with @b.", "quorum replace --force " + NAME + " @b @b");
        assertArrayEquals(data, read("b"));

        Files.delete(directory.resolve("b"));
        expect(0, "Replaced @b with @b.", "quorum replace " + NAME + " @b @b");
        assertArrayEquals(data, read("b"));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void replace_overwrites_data_only_with_force_and_never_another_child(boolean running) throws Exception {
        String replace = "quorum replace" + select(running);
        Files.writeString(directory.resolve("d"), "precious");
        Files.createSymbolicLink(directory.resolve("link"), directory.resolve("a"));

        expect(1, "--force", replace + " @b @d");
        expect(1, "its children are @a, @b, @c", replace + " @x @d --force");
        expect(1, "already a child", replace + " @b @./a --force");
        expect(1, "@link", replace + " @b @link --force");
        assertEquals("precious", Files.readString(directory.resolve("d")));

        expect(0, "quorum:2/3,repair:@a:@d:@c", replace + " @b @d --force --json");
        assertArrayEquals(data, read("d"));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void verify_changes_only_what_it_is_allowed_to_decide(boolean running) throws Exception {
        String verify = "quorum verify" + select(running);
        corrupt("b", 1);
        expect(2, "damaged", verify);
        assertNotEquals(data[0], read("b")[0]);
        expect(0, "All children agree", verify + " --repair");
        assertArrayEquals(data, read("b"));

        corrupt("a", 1);
        corrupt("b", 2);
        expect(0, "All children agree", verify + " --repair");
        assertArrayEquals(data, read("a"));

        corrupt("a", 1);
        corrupt("b", 2);
        corrupt("c", 3);
        data[0] ^= 3;
        expect(2, "512 bytes have no majority", verify + " --repair");
        expect(1, "requires --repair", verify + " --prefer @c");
        expect(1, "@x", verify + " --repair --prefer @x");
        expect(0, "All children agree", verify + " --repair --prefer @c");
        assertArrayEquals(data, read("a"));
        assertArrayEquals(data, read("b"));
    }

    @Slow
    @Test
    void verify_does_not_compare_an_image_with_itself() throws Exception {
        Files.createLink(directory.resolve("link"), directory.resolve("source"));
        expect(1, "same image", "quorum verify quorum:2/3:@a:@./a:@c");
        expect(1, "same image", "img check -f raw quorum:2/2:@source:@link");
        Daemon _ = export("source");
        expect(1, "same image", "quorum verify quorum:2/2" + ":nbd+unix:///disk?socket=@nbd".repeat(2));
        Files.createSymbolicLink(directory.resolve("alias"), directory.resolve("nbd"));
        String export = "nbd+unix:///disk?socket=@nbd";
        String alias = "nbd+unix:///disk?socket=@alias";
        expect(1, "same image", "quorum verify quorum:2/2:%s:%s".formatted(export, alias));
        expect(
                1,
                "already a child",
                "quorum replace --force quorum:1/2,state=off:@a:%s @a %s".formatted(export, alias));

        Files.write(Files.write(directory.resolve("both"), data), data, StandardOpenOption.APPEND);
        String window =
                ",children.%1$d.driver=raw,children.%1$d.offset=%1$dM,children.%1$d.size=1M,children.%1$d.file.filename=@both";
        expect(
                0,
                "All children agree",
                "quorum verify --image-opts driver=quorum" + window.formatted(0) + window.formatted(1));
    }

    @Slow
    @Test
    void img_check_keeps_the_preferred_child() throws IOException {
        corrupt("a", 1);
        corrupt("b", 2);
        corrupt("c", 3);
        data[0] ^= 3;
        expect(2, "1 sectors have no majority", "img check -f raw -r all " + NAME);
        expect(0, "No errors", "img check -f raw -r all --prefer @c " + NAME);
        assertArrayEquals(data, read("a"));
    }

    @Slow
    @Test
    void creation_changes_nothing_if_a_child_is_in_use_or_the_name_is_wrong() throws Exception {
        expect(1, "@a", "copy @a " + NAME);
        expect(1, "@a", "copy " + NAME + " @a");
        expect(1, "@a", "img convert -f raw " + NAME + " " + NAME);
        expect(1, "vote-threshold", "img create --force quorum:4/3:@a:@b:@c 1M");
        expect(1, "@source", "img create --force quorum:2/3,state=@source:@a:@b:@c 1M");
        expect(1, "@a", "img create --force quorum:2/3:@a:@a:@c 1M");
        String _ = select(true);
        expect(1, "@c", "img create --force quorum:2/3:@new:@source:@c 1M");

        assertArrayEquals(data, read("a"));
        assertArrayEquals(data, read("source"));
        assertTrue(Files.exists(directory.resolve("c.quorum")));
        assertFalse(Files.exists(directory.resolve("new")));
    }

    @Slow
    @Test
    void creation_changes_nothing_if_an_option_is_rejected() throws IOException {
        expect(1, "cluster_size", "img create --force -f qcow2 -o cluster_size=3 " + NAME + " 1M");
        expect(1, "block_size", "img convert -O vhdx -o block_size=3 @source " + NAME);
        expect(1, "subformat", "img convert -O vpc -o subformat=x @source " + NAME);
        expect(1, "too large", "img create --force " + NAME + " " + Long.MAX_VALUE);
        expect(1, "nocow", "img create --force -o nocow=on " + NAME + " 1M");
        expect(1, "@no/data", "img create --force -f qcow2 -o data_file=@no/data " + NAME + " 1M");
        expect(1, "@no/state", "img create --force quorum:2/3,state=@no/state:@a:@b:@c 1M");
        expect(1, "cluster_size", "img create --force -f qcow2 -o cluster_size=3,nocow=on @source 1M");
        expect(1, "cluster_size", "img create --force -f qcow2 -o cluster_size=3,data_file=@source @new 1M");

        for (String file : List.of("a", "b", "c", "source")) {
            assertArrayEquals(data, read(file));
        }
        expect(0, "State files: 4", "quorum status " + NAME);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"qcow", "qed", "vdi", "vhdx", "vmdk", "vpc", "parallels", "qcow2 -o data_file=@data"})
    void each_format_can_be_created_above_a_quorum(String format) {
        expect(0, "", "img convert --force -O %s @source %s".formatted(format, NAME));
        expect(0, "identical", "img compare -F %s @source @a".formatted(format.split(" ", -1)[0]));
    }

    @Slow
    @Test
    void a_child_that_is_created_again_has_no_vote() throws IOException {
        expect(0, "", "img create --force @a 1M");
        Files.write(directory.resolve("zeroes"), new byte[SIZE]);
        expect(1, "one child of a quorum", "copy --force @zeroes @b");
        expect(0, "", "img create --force @b 1M");

        expect(0, "All children agree", "quorum verify --repair quorum:1/3:@a:@b:@c");
        assertArrayEquals(data, read("a"));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void a_new_image_forgets_the_old_state_and_grows(String format) throws Exception {
        String image = " -f " + format + " " + NAME;
        Files.delete(directory.resolve("b"));
        expect(0, "", "io -f raw -c write\t0\t4k " + NAME);

        expect(0, "", "img convert --force -O " + format + " @source " + NAME);
        expect(0, "healthy", "quorum status " + NAME);
        expect(0, "", "img resize" + image + " +1M");
        serve("qmp")
                .execute(
                        "blockdev-add",
                        new ImageSpec(expand(NAME), format, false).tree().with("node-name", "top"));
        expect(0, "", "ctl" + MONITOR + " block_resize node-name=top size=3145728");
        expect(0, "quorum:2/3,repair:@a:@d:@c", "quorum replace --json" + MONITOR + " @b @d");
        stopServers();

        expect(0, "No errors", "img check" + image.replace("@b", "@d"));
        expect(0, "", "img convert" + image.replace("@b", "@d") + " @out");
        assertArrayEquals(Arrays.copyOf(data, 3 * SIZE), read("out"));
        expect(0, "", "copy --force quorum:2/3:@a:@d:@c @out");
        assertArrayEquals(read("d"), read("out"));
    }

    @Slow
    @Test
    void creation_empties_an_export_and_adopts_its_size() throws Exception {
        Daemon _ = export("b");
        String name = "quorum:2/3:@x:nbd+unix:///disk?socket=@nbd:@y";
        expect(1, "its size is fixed", "img create --force " + name + " 2M");
        assertArrayEquals(data, read("b"));

        expect(0, "", "img create --force -f qcow2 " + name + " 2M");
        expect(0, "No errors", "img check " + name);
        assertArrayEquals(read("x"), read("b"));
    }

    @Slow
    @Test
    void img_check_finds_and_repairs_the_metadata_of_a_child() throws IOException {
        StringBuilder image = new StringBuilder(" --image-opts driver=quorum,vote-threshold=2");
        for (int child = 0; child < 3; child++) {
            expect(0, "", "img convert -O qcow2 @source @" + child);
            image.append(",children.%1$d.driver=qcow2,children.%1$d.file.filename=@%1$d".formatted(child));
        }
        ByteBuffer file = ByteBuffer.wrap(read("1"));
        int refcounts = (int) file.getLong((int) file.getLong(48));
        Files.write(directory.resolve("1"), file.putLong(refcounts + 16, 0).array());

        expect(2, "The quorum child @1 has", "img check" + image);
        expect(0, "No errors", "img check -r all" + image);
        expect(0, "No errors", "img check @1");
    }

    @Slow
    @Test
    void a_cancelled_replacement_keeps_the_old_child_and_deletes_its_file() throws Exception {
        Daemon daemon = serve("qmp");
        daemon.execute("blockdev-add", QuorumTree.child(expand(NAME)).with("node-name", "q"));
        Collection<Gate> children =
                Objects.requireNonNull(daemon.graph().node("q")).children().values();
        children.forEach(Gate::shut);
        try {
            expect(0, "", "ctl" + MONITOR + " quorum-replace job-id=j node-name=q child=@b target=@d");
            await().until(() -> Files.exists(directory.resolve("d")));
            expect(1, "busy", "quorum verify" + MONITOR);
            expect(0, "", "ctl" + MONITOR + " job-cancel id=j");
        } finally {
            children.forEach(Gate::open);
        }

        await().untilAsserted(() -> expect(0, "concluded", "ctl" + MONITOR + " query-jobs"));
        expect(0, NAME, "quorum status --json" + MONITOR);
        assertFalse(Files.exists(directory.resolve("d")));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(
            strings = {"driver=raw,file=remote", "driver=raw,file.driver=nbd,file.server.path=@nbd,file.export=disk"})
    void a_named_child_is_reopened_when_its_server_returns(String child) throws Exception {
        for (String copy : List.of("x", "y", "z")) {
            Files.write(directory.resolve(copy), data);
        }
        Daemon remote = export("y");
        Daemon daemon = serve("qmp");
        daemon.execute(
                "blockdev-add", KeyValues.parse(expand("driver=nbd,node-name=remote,server.path=@nbd,export=disk")));
        daemon.execute("blockdev-add", KeyValues.parse(expand(child + ",node-name=child")));
        daemon.execute(
                "blockdev-add",
                KeyValues.parse(expand("driver=quorum,node-name=q,vote-threshold=2,resync=on,"
                        + "children.0.filename=@x,children.1=child,children.2.filename=@z")));
        Gate disk = daemon.graph().connect(Objects.requireNonNull(daemon.graph().node("q")), false);
        servers.push(() -> daemon.graph().disconnect(disk));

        remote.close();
        disk.write(0, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
        expect(2, "degraded", "quorum status" + MONITOR);
        await().untilAsserted(() -> expect(0, "QUORUM_CHILD_STATE", "ctl" + MONITOR + " query-recent-events"));
        servers.remove(remote);
        Daemon _ = export("y");

        await().untilAsserted(() -> expect(0, "healthy", "quorum status" + MONITOR));
        assertArrayEquals(read("x"), read("y"));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_write_that_waits_for_a_reconnect_reaches_only_the_same_disk(boolean isSame) throws Exception {
        byte[] other = new byte[SIZE];
        new Random(2).nextBytes(other);
        Files.write(directory.resolve("other"), other);
        Files.write(directory.resolve("x"), data);
        Daemon remote = export("source");
        Daemon daemon = serve("qmp");
        daemon.execute(
                "blockdev-add",
                KeyValues.parse(
                        expand(
                                "driver=quorum,node-name=q,vote-threshold=1,io-timeout=600,state=@state,children.0.filename=@x,"
                                        + "children.1.driver=nbd,children.1.server.path=@nbd,children.1.export=disk,children.1.reconnect-delay=600")));
        Gate disk = daemon.graph().connect(Objects.requireNonNull(daemon.graph().node("q")), false);
        servers.remove(remote);
        remote.close();
        var write = new FutureTask<>(() -> {
            disk.write(0, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
            return true;
        });
        Thread writer = Thread.startVirtualThread(write);
        await().until(() -> writer.getState() != Thread.State.RUNNABLE);

        Daemon _ = export(isSame ? "source" : "other");
        assertTrue(write.get());
        daemon.graph().disconnect(disk);
        servers.remove(daemon);
        servers.push(daemon);

        await().untilAsserted(() ->
                expect(isSame ? 0 : 2, isSame ? "healthy" : "may be another disk", "quorum status" + MONITOR));
        assertArrayEquals(other, read("other"));
        assertArrayEquals(isSame ? read("x") : data, read("source"));
    }

    @Test
    void a_differing_node_is_overwritten_only_by_the_advised_command() throws Exception {
        Daemon daemon = serve("qmp");
        byte[] corrupt = new byte[SIZE];
        Arrays.fill(corrupt, (byte) 1);
        for (String name : List.of("x", "y", "z")) {
            Files.write(directory.resolve(name), name.equals("x") ? corrupt : data);
        }
        daemon.execute("blockdev-add", KeyValues.parse(expand("driver=file,node-name=x,filename=@x")));
        daemon.execute(
                "blockdev-add",
                KeyValues.parse(expand("driver=quorum,node-name=q,vote-threshold=2,"
                        + "children.0=x,children.1.filename=@y,children.2.filename=@z")));

        expect(2, "quorum replace --force", "quorum verify --repair" + MONITOR);
        assertArrayEquals(corrupt, read("x"));
        expect(0, "", "quorum replace --force @x @x" + MONITOR);
        expect(0, "All children agree", "quorum verify" + MONITOR);
        assertArrayEquals(data, read("x"));
    }

    @Slow
    @Test
    void a_snapshot_records_replaced_and_missing_children() throws Exception {
        Files.write(directory.resolve("d"), new byte[SIZE]);
        Daemon _ = export("d");
        Files.delete(directory.resolve("b"));
        serve("qmp")
                .execute(
                        "blockdev-add",
                        QuorumTree.child(expand("quorum:2/3:@a:@b:@c")).with("node-name", "q"));
        String name = "quorum:2/3:nbd+unix:///disk?socket=@nbd:@b:@c";

        expect(0, name, "quorum replace --json" + MONITOR + " @a nbd+unix:///disk?socket=@nbd");
        expect(
                0,
                "",
                "ctl" + MONITOR + " blockdev-snapshot-sync node-name=q snapshot-node-name=top snapshot-file=@top");

        expect(2, name, "quorum status --json" + MONITOR);
        expect(0, "@b", "img info -U @top");
        expect(0, "identical", "img compare -U @top @source");
    }

    @Slow
    @Test
    void a_snapshot_records_the_state_file_independently_of_the_working_directory() throws Exception {
        Path state = Path.of("").toAbsolutePath().relativize(directory.resolve("state"));
        Daemon daemon = serve("");
        daemon.execute(
                "blockdev-add",
                QuorumTree.child(expand("quorum:2/3,state=" + state + ":@a:@b:@c"))
                        .with("node-name", "q"));

        daemon.execute(
                "blockdev-snapshot-sync",
                KeyValues.parse(expand("node-name=q,snapshot-node-name=top,snapshot-file=@top")));

        expect(0, "\"state\":\"" + state.toAbsolutePath(), "img info -U @top");
    }

    @Slow
    @Test
    void verify_does_not_claim_agreement_in_the_regions_of_a_crash() throws Exception {
        Daemon daemon = serve("");
        daemon.execute("blockdev-add", QuorumTree.child(expand(NAME)).with("node-name", "q"));
        Objects.requireNonNull(daemon.graph().node("q")).device().write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        byte[] inUse = read("a.quorum");
        stopServers();
        for (String child : List.of("a", "b", "c")) {
            Files.write(directory.resolve(child + ".quorum"), inUse);
        }
        expect(0, "All children agree", "quorum verify " + NAME);
        corrupt("a", 1);

        expect(2, "512 bytes of this quorum child differ", "quorum verify " + NAME);
        expect(2, "written at a crash", "img check -f raw " + NAME);
        expect(0, "All children agree", "quorum verify --repair " + NAME);
        assertArrayEquals(data, read("a"));
    }

    @Slow
    @Test
    void another_host_rejects_the_former_name_if_an_export_was_the_last_child_to_be_replaced() throws Exception {
        Files.delete(directory.resolve("c.quorum"));
        Daemon _ = export("c");
        String export = "nbd+unix:///disk?socket=@nbd";
        String former = "quorum:2/3:@a:@b:" + export;
        expect(0, "All children agree", "quorum verify --repair " + former);
        expect(0, "", "quorum replace %s @a @d".formatted(former));
        expect(0, "", "quorum replace quorum:2/3:@d:@b:%s @b @e".formatted(export));
        expect(0, "", "quorum replace quorum:2/3:@d:@e:%1$s %1$s @f".formatted(export));

        expect(0, "quorum:2/3:@d:@e:@f", "quorum status --json " + former);
        forgetServerState("@a", "@b", export);
        expect(1, "@a has been replaced by @d", "io -f raw -c read\t0\t512 " + former);
        expect(0, "All children agree", "quorum verify --repair --prefer " + export + " " + former);
        expect(0, "healthy", "quorum status " + former);
    }

    @Slow
    @Test
    void a_mirror_warns_of_a_deleted_state_file_only_if_its_image_has_changed() throws IOException {
        String name = " quorum:1/2,resync:@x:@y";
        expect(0, "", "copy @source" + name);
        expect(0, "", "io -f raw -c write\t0\t4k" + name);
        Files.delete(directory.resolve("x.quorum"));

        String status = new CommandRunner(directory).expect(0, "healthy", "quorum status" + name);

        assertFalse(status.contains("old data"), status);
        Files.setLastModifiedTime(directory.resolve("x"), FileTime.fromMillis(0));
        forgetServerState("@x", "@y");
        expect(0, "may serve old data", "io -f raw -c flush" + name);
    }

    @Slow
    @Test
    void a_split_brain_ends_only_with_a_preferred_child() throws IOException {
        String name = " quorum:1/2:@x:@y";
        expect(0, "", "copy @source" + name);
        for (String missing : List.of("x", "y")) {
            Path away = Files.move(directory.resolve(missing), directory.resolve("away"));
            Path state = Files.move(directory.resolve(missing + ".quorum"), directory.resolve("away.quorum"));
            forgetServerState("@x", "@y");
            expect(2, "may show old data", "quorum status" + name);
            expect(0, "", "io -f raw -c write\t-P\t%d\t0\t4k%s".formatted((int) missing.charAt(0), name));
            Files.move(away, directory.resolve(missing));
            Files.move(state, directory.resolve(missing + ".quorum"));
        }
        byte[] kept = read("y");

        expect(1, "split brain", "quorum verify --repair" + name);
        expect(0, "All children agree", "quorum verify --repair --prefer @y" + name);
        assertArrayEquals(kept, read("x"));
    }

    @Slow
    @Test
    void a_repair_continues_without_a_child_that_hangs() throws Exception {
        Daemon daemon = serve("qmp");
        daemon.execute(
                "blockdev-add",
                QuorumTree.child(expand(NAME)).with("node-name", "q").with("io-timeout", "2"));
        Gate hung = Objects.requireNonNull(daemon.graph().node("q"))
                .children()
                .values()
                .iterator()
                .next();
        hung.shut();
        try {
            expect(2, "offline", "quorum verify --repair" + MONITOR);
        } finally {
            hung.open();
        }
    }

    /// Makes the next start one on another host.
    private void forgetServerState(String... children) throws IOException {
        HostStates.usual().forget(Arrays.stream(children).map(this::expand).toList());
    }

    /// Returns the arguments that select the quorum, and starts its server if it is to be running.
    private String select(boolean running) throws Exception {
        if (running) {
            serve("qmp").execute("blockdev-add", QuorumTree.child(expand(NAME)).with("node-name", "q"));
        }
        return running ? MONITOR : " " + NAME;
    }

    /// Starts a daemon, with a monitor socket unless its name is empty.
    private Daemon serve(String socket) throws IOException {
        QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
        Daemon daemon = new Daemon(monitor);
        servers.push(monitor);
        servers.push(daemon);
        if (!socket.isEmpty()) {
            Address _ = monitor.listen(new Address.Unix(directory.resolve(socket)));
        }
        return daemon;
    }

    private Daemon export(String file) throws Exception {
        Daemon daemon = serve("");
        daemon.execute("blockdev-add", KeyValues.parse(expand("driver=file,node-name=disk,filename=@" + file)));
        daemon.serve(KeyValues.parse(expand("addr.type=unix,addr.path=@nbd")));
        daemon.execute("block-export-add", KeyValues.parse("type=nbd,id=e,node-name=disk,writable=on"));
        return daemon;
    }

    private void corrupt(String file, int bits) throws IOException {
        Files.write(directory.resolve(file), new byte[] {(byte) (data[0] ^ bits)}, StandardOpenOption.WRITE);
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
