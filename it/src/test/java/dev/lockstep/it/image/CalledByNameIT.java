package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests Lockstep through links named qemu-img, qemu-nbd and qemu-io. Each script written for those tools runs with
/// both QEMU's programs and Lockstep.
@NeedsPeers
class CalledByNameIT {
    private static final List<String> NAMES = List.of("qemu-img", "qemu-nbd", "qemu-io");

    @TempDir
    Path directory;

    private Path links;

    @BeforeEach
    void linkNames() throws IOException {
        links = Files.createDirectory(directory.resolve("bin"));
        for (String name : NAMES) {
            Files.createSymbolicLink(links.resolve(name), Lockstep.ROOT.resolve("lockstep"));
        }
    }

    /// JUnit warns about links that point outside its temporary directory.
    @AfterEach
    void unlinkNames() throws IOException {
        for (String name : NAMES) {
            Files.delete(links.resolve(name));
        }
    }

    private Peer.Result theirs(String script) throws IOException {
        return run(script, "theirs", System.getenv("PATH"));
    }

    private Peer.Result ours(String script) throws IOException {
        return run(script, "ours", links + ":" + System.getenv("PATH"));
    }

    /// Runs a script in a directory that contains a raw and a qcow2 image.
    private Peer.Result run(String script, String name, String path) throws IOException {
        Path home = Files.createTempDirectory(directory, name);
        Peer.run("truncate", "-s", "2M", home.resolve("d.raw").toString()).expectSuccess();
        Peer.run(
                        "qemu-img",
                        "create",
                        "-q",
                        "-f",
                        "qcow2",
                        home.resolve("d.qcow2").toString(),
                        "2M")
                .expectSuccess();
        ProcessBuilder builder = new ProcessBuilder("bash", "-c", script)
                .directory(home.toFile())
                .redirectInput(new File("/dev/null"));
        builder.environment().put("PATH", path);
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        return Peer.run(builder, Duration.ofMinutes(2));
    }

    /// Uses the invocations of OpenStack, vagrant-mutate, OpenNebula and virtnbdbackup, and the output that they
    /// parse.
    @Test
    void scripts_get_the_same_results_as_with_qemu() throws IOException {
        for (String script : List.of(
                "qemu-img --version | grep -oE '^qemu-img version [0-9]+\\.[0-9]+'",
                "qemu-img --help | grep -oE '^qemu-img version [0-9]+\\.[0-9]+'",
                "qemu-img --help | grep -cE '^Supported formats: .*qcow2.* raw'",
                "qemu-img --help | grep -c -- --target-is-zero",
                "qemu-nbd --version | grep -oE '^qemu-nbd [0-9]+\\.[0-9]+'",
                "qemu-nbd --help | grep -q -- --pid-file; echo $?",
                "qemu-io --version | grep -oE '^qemu-io version [0-9]+\\.[0-9]+'",
                "qemu-img info d.qcow2",
                "qemu-img -T x info d.raw",
                "qemu-img create -f qcow2 new -o size=1048576 >&-; stat -c %s d.raw",
                "qemu-img create -f raw new 1M | head -0; echo ${PIPESTATUS[0]}",
                "qemu-img convert -p -S 16k -o compat=1.1 -O qcow2 d.raw new",
                "printf 'open -C -t none -i native -o driver=qcow2 d.qcow2\\n" + "read -q 0 65536\\n' | qemu-io",
                "qemu-nbd -t -f qcow2 -k $PWD/s --fork --pid-file=$PWD/pid d.qcow2;"
                        + " qemu-img snapshot -c a d.qcow2 2>&1; qemu-img info d.qcow2 2>&1; kill $(cat pid)",
                "qemu-nbd -r --format=raw -x sda d.raw -k $PWD/s -t '-e 2' --fork"
                        + " --detect-zeroes=on --pid-file=$PWD/pid --;"
                        + " qemu-img info nbd+unix:///sda?socket=$PWD/s | grep virtual; kill $(cat pid)")) {
            Peer.Result expected = theirs(script);
            Peer.Result actual = ours(script);
            assertEquals(expected.output(), actual.output(), script);
            assertEquals(expected.exit(), actual.exit(), script);
        }
    }

    @Test
    void errors_use_the_same_program_name_and_stream_as_qemu() throws IOException {
        for (String script : List.of(
                "qemu-img",
                "qemu-img nonsense",
                "qemu-img info",
                "qemu-img info nothere",
                "qemu-img create -f raw nofolder/x 1M",
                "qemu-nbd",
                "qemu-nbd -f raw -k $PWD/s nothere",
                "qemu-io -f raw nothere")) {
            Peer.Result expected = theirs(script);
            Peer.Result actual = ours(script);
            String name = script.substring(0, script.concat(" ").indexOf(' ')) + ": ";
            assertTrue(expected.errors().startsWith(name), expected.errors());
            assertTrue(actual.errors().startsWith(name), actual.errors());
            assertEquals(
                    expected.errors().contains("Could not open 'nothere': No such file"),
                    actual.errors().contains("Could not open 'nothere': No such file"),
                    actual.errors());
            assertEquals(expected.output(), actual.output(), script);
            assertEquals(expected.exit(), actual.exit(), script);
        }
    }

    /// OpenNebula stops its server with SIGQUIT, waits for it, and then removes the socket, which must still exist.
    @Test
    void a_server_prints_nothing_and_leaves_its_socket_after_sigquit() throws IOException {
        Peer.Result result = ours("setsid qemu-nbd -t -f qcow2 -k $PWD/s d.qcow2 & until [ -S s ]; do sleep 0.1;"
                + " done; qemu-io -f raw -c 'write -q -P 7 0 4k'"
                + " nbd+unix:///?socket=$PWD/s; kill -QUIT $!; wait $! && rm s &&"
                + " qemu-io -c 'read -q -P 7 0 4k' d.qcow2");
        assertEquals("", result.expectSuccess().output());
        assertEquals("", result.errors());
    }

    @Test
    void the_same_signals_stop_the_server_as_stop_qemu_nbd() throws IOException {
        for (String start : List.of("", "nohup ")) {
            for (String signals : List.of(
                    "kill -TERM $!",
                    "kill -INT $!",
                    "kill -HUP $!",
                    "kill -PIPE $!; kill -USR1 $!; qemu-img info nbd+unix:///?socket=$PWD/s | grep virtual;"
                            + " kill $!")) {
                // nohup changes only how SIGHUP is handled.
                if (!start.isEmpty() && !signals.contains("-HUP") && !Rounds.isSoak()) {
                    continue;
                }
                String script = start
                        + "qemu-nbd -t -f raw -k $PWD/s d.raw >/dev/null 2>&1 &"
                        + " until [ -S s ]; do sleep 0.1; done; sleep 0.2; "
                        + signals
                        + "; wait $!; echo $?; ls";
                assertEquals(theirs(script).output(), ours(script).output(), script);
            }
        }
    }
}
