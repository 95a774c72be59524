package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests nbdkit-style captive servers: `--run` and `--exit-with-parent`.
@NeedsPeers
class CaptiveServerIT {
    @TempDir
    Path directory;

    @Test
    void the_server_exits_with_the_status_of_its_run_command() {
        String command = "test -S \"$unixsocket\" && test \"$uri\" = \"$nbd\" && echo \"$exportname:$port\""
                + " && nbdinfo --size \"$uri\" && nbdcopy \"$uri\" \"$uri\"";
        for (String end : List.of("exit 0", "exit 7", "kill -9 $$")) {
            String script = command + "; " + end;
            Peer.Result theirs = Peer.run("nbdkit", "-U", "-", "-e", "a b", "memory", "1M", "--run", script);
            Peer.Result ours = Lockstep.run(
                    "nbd", "-x", "a b", "--run", script, "--image-opts", "driver=null-co,size=1M,read-zeroes=on");
            assertEquals("a b:\n1048576\n", theirs.output());
            assertEquals(theirs.output(), ours.output(), ours::errors);
            assertEquals(theirs.exit(), ours.exit(), ours::errors);
        }
    }

    @Test
    void the_run_command_receives_the_port_and_can_be_interrupted() {
        Peer.Result result = Lockstep.run(
                "nbd",
                "-f",
                "raw",
                "-b",
                "127.0.0.1",
                "-p",
                "0",
                "--run",
                "nbdinfo --size nbd://127.0.0.1:$port; sleep 60 & kill -TERM $!; wait $!",
                "null-co://");
        assertEquals(128 + 15, result.exit(), result::errors);
        assertEquals("1073741824\n", result.output());
    }

    @Test
    void a_signal_during_the_run_command_is_not_a_success() {
        String command = "trap '' TERM; kill $PPID; while kill -0 $PPID 2>/dev/null; do sleep 0.1; done";
        Peer.Result result = Lockstep.run("nbd", "-f", "raw", "--run", command, "null-co://");
        assertEquals(128 + 15, result.exit(), result::errors);
    }

    @Test
    void a_server_exits_with_its_parent() throws IOException {
        Path pidFile = directory.resolve("pid");
        Path socket = directory.resolve("socket");
        List<String> server = Stream.of(
                        Lockstep.ROOT.resolve("lockstep"),
                        "nbd -t -f raw --exit-with-parent --pid-file",
                        pidFile,
                        "-k",
                        socket,
                        "null-co:// >/dev/null 2>&1 &")
                .map(Object::toString)
                .toList();
        Peer.run(
                "bash",
                "-c",
                "%s until [ -s %s ]; do sleep 0.1; done; kill -9 $$".formatted(String.join(" ", server), pidFile));
        await().atMost(Duration.ofMinutes(1)).until(() -> !Files.exists(pidFile));
        assertFalse(Files.exists(socket));
    }
}
