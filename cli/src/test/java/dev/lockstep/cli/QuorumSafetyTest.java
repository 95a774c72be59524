package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that a rejected command leaves a quorum's data alone, and that the status warns of the exceptions to the
/// guarantees. `@` in a command stands for the test's directory.
@Slow
@Isolated("replaces the standard streams")
class QuorumSafetyTest {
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
    void one_export_is_not_two_children() throws Exception {
        Daemon _ = export("source");
        Path link = Files.createSymbolicLink(directory.resolve("alias"), directory.resolve("nbd"));
        String export = "nbd+unix:///disk?socket=@nbd";
        String alias = "nbd+unix:///disk?socket=@alias";
        String name = "quorum:2/3,repair,state=off:@a:%s:%s".formatted(export, alias);
        expect(1, "same image", "io -f raw -c write\t0\t512 " + name);
        expect(1, "same image", "img create --force %s 1M".formatted(name));
        assertArrayEquals(data, read("a"));
        assertArrayEquals(data, read("source"));

        Files.delete(link);
        serve("qmp").execute("blockdev-add", QuorumTree.child(expand(name)).with("node-name", "q"));
        Files.createSymbolicLink(link, directory.resolve("nbd"));
        expect(2, "same image", "quorum verify --repair" + MONITOR);
        expect(1, "already a child", "quorum replace --force%s %2$s %2$s".formatted(MONITOR, alias));
    }

    @Test
    void an_export_whose_old_address_is_gone_replaces_itself() throws Exception {
        Daemon first = export("source");
        Path link = Files.createSymbolicLink(directory.resolve("alias"), directory.resolve("nbd"));
        String old = "nbd+unix:///disk?socket=@alias";
        String replace = "quorum replace --force%s %s nbd+unix:///disk?socket=@nbd".formatted(MONITOR, old);
        serve("qmp")
                .execute(
                        "blockdev-add",
                        QuorumTree.child(expand("quorum:2/3,state=off:@a:@b:" + old))
                                .with("node-name", "q"));
        expect(1, "already a child", replace);

        Files.delete(link);
        first.close();
        expect(2, "", "quorum verify --repair" + MONITOR);
        expect(2, "offline", "quorum verify --repair" + MONITOR);
        Daemon _ = export("source");

        expect(0, "", replace);
    }

    @Test
    void a_remote_data_file_needs_no_local_space() {
        expect(1, "has only", "img create --force -f qcow2 -o preallocation=falloc,data_file=null-co:// @source 8T");
    }

    @ParameterizedTest
    @ValueSource(strings = {"", "image."})
    void a_shrink_that_a_nested_quorum_rejects_cuts_off_nothing(String inner) throws Exception {
        Daemon _ = export("source");
        String name = ("driver=quorum,vote-threshold=1,state=off,children.0.filename=@a,children.0.driver=file,"
                        + (inner.isEmpty() ? "" : "children.1.driver=blkdebug,")
                        + "#driver=quorum,#state=off,#children.0.driver=file,#children.0.filename=@b,"
                        + "#children.1.driver=nbd,#children.1.export=disk,#children.1.path=@nbd")
                .replace("#", "children.1." + inner);

        expect(1, "cannot", "img resize --shrink --image-opts %s 4k".formatted(name));

        assertArrayEquals(data, read("a"));
        assertArrayEquals(data, read("b"));
    }

    @Test
    void creation_changes_nothing_if_an_export_is_too_small() throws Exception {
        Daemon _ = export("source");
        String export = "nbd+unix:///disk?socket=@nbd";
        for (String format : List.of("qcow2 -o preallocation=metadata", "vdi -o static=on", "vpc -o subformat=fixed")) {
            expect(1, "has only", "img create --force -f %s quorum:1/2:@a:%s 2M".formatted(format, export));
            expect(1, "has only", "img create --force -f %s %s 2M".formatted(format, export));
        }
        assertArrayEquals(data, read("a"));
        assertArrayEquals(data, read("source"));
    }

    @NeedsRoot
    @Test
    void creation_changes_nothing_without_the_space_to_preallocate() throws Exception {
        String mount = Files.createDirectory(directory.resolve("small")).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=8M", "none", mount);
        try {
            String name = "quorum:2/3:@small/a:@small/b:@c";
            expect(0, "", "copy --force @source " + name);
            for (String format : List.of("raw -o preallocation=full", "qcow2 -o preallocation=falloc")) {
                expect(1, "No space", "img create --force -f %s %s 5M".formatted(format, name));
                expect(1, "No space", "img create --force -f %s @small/a 9M".formatted(format));
                expect(1, "No space", "img convert --force -O %s%s %s".formatted(format, " @source".repeat(5), name));
            }
            expect(1, "No space", "img create --force -f qcow2 -o preallocation=full,data_file=@small/a @source 9M");
            for (String file : List.of("small/a", "small/b", "c", "source")) {
                assertArrayEquals(data, read(file));
            }
            expect(0, "State files: 4", "quorum status " + name);

            // This needs the space of the old children.
            expect(0, "", "img create --force -o preallocation=full %s 3M".formatted(name));
        } finally {
            Host.run("umount", mount);
        }
    }

    @Test
    void the_status_warns_of_a_hung_server_and_of_missed_writes_without_a_state() throws Exception {
        Daemon remote = serve("");
        remote.execute(
                "blockdev-add",
                KeyValues.parse(expand("driver=blkdebug,node-name=disk,image.driver=file,image.filename=@source")));
        remote.serve(KeyValues.parse(expand("addr.type=unix,addr.path=@nbd")));
        remote.execute("block-export-add", KeyValues.parse("type=nbd,id=e,node-name=disk,writable=on"));
        String name = "quorum:1/2,state=off,io-timeout=1:@a:nbd+unix:///disk?socket=@nbd";
        Daemon daemon = serve("qmp");
        daemon.execute("blockdev-add", QuorumTree.child(expand(name)).with("node-name", "q"));
        expect(0, "All children agree", "quorum verify" + MONITOR);
        Gate hung = Objects.requireNonNull(remote.graph().node("disk"))
                .children()
                .values()
                .iterator()
                .next();
        hung.shut();
        try {
            Objects.requireNonNull(daemon.graph().node("q"))
                    .device()
                    .write(0, ByteBuffer.allocate(512), WriteFlag.NONE);

            expect(2, "may still execute old writes", "quorum status" + MONITOR);
            expect(2, "no state file records", "quorum status" + MONITOR);
        } finally {
            hung.open();
        }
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
