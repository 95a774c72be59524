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
