package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Fault;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that a copy is durable when its command succeeds, and destroys no file before that.
@NeedsPeers
class DurableCopiesIT {
    @TempDir
    private Path directory;

    private Path target;
    private Path temporary;
    private final byte[] data = new byte[1 << 20];

    @BeforeEach
    void createSource() throws IOException {
        new Random(1).nextBytes(data);
        Files.write(directory.resolve("source"), data);
        target = directory.resolve("target");
        temporary = directory.resolve(".target.partial");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "img convert -f raw -O qcow2 source target",
                "img dd -f raw if=source of=target",
                "img create -f raw target 1M",
                "copy source target",
                "copy source - >target"
            })
    void a_command_syncs_its_file_and_the_directory(String command) throws IOException {
        String calls = trace(command);
        assertTrue(calls.contains("fsync " + directory.toRealPath() + "\n"), calls);
        assertEquals(calls.lastIndexOf(" " + target), calls.lastIndexOf("sync " + target) + "sync".length(), calls);
    }

    @ParameterizedTest
    @ValueSource(strings = {"img convert -t unsafe -f raw source target", "copy --no-flush source target"})
    void the_flush_can_be_omitted(String command) throws IOException {
        String calls = trace(command);
        assertFalse(calls.contains("sync " + directory), calls);
    }

    @Test
    void a_failed_flush_leaves_the_old_file() throws Exception {
        Process copy = beginReplacement();
        try (Fault _ = Fault.inject(copy.pid(), temporary, Fault.SYNCS, "error=ENOSPC")) {
            copy.getOutputStream().close();
            assertEquals(1, copy.waitFor());
        } finally {
            copy.destroyForcibly();
        }
        assertTrue(Files.readString(directory.resolve("log")).contains("--in-place"));
        assertEquals("yesterday", Files.readString(target));
        assertFalse(Files.exists(temporary));
    }

    @ParameterizedTest
    @ValueSource(strings = {"TERM", "KILL"})
    void a_signal_leaves_the_old_file(String signal) throws Exception {
        Process copy = beginReplacement();
        try {
            Peer.run("kill", "-" + signal, "" + copy.pid()).expectSuccess();
            copy.waitFor();
        } finally {
            copy.destroyForcibly();
        }
        assertEquals("yesterday", Files.readString(target));
        assertEquals(signal.equals("KILL"), Files.exists(temporary));

        Tool.succeed("copy", "--force", directory + "/source", target.toString());
        assertArrayEquals(data, Files.readAllBytes(target));
        assertFalse(Files.exists(temporary));
    }

    /// Starts a copy that has written data, and waits for more from its standard input.
    private Process beginReplacement() throws IOException {
        Files.writeString(target, "yesterday");
        Process copy = new ProcessBuilder(Lockstep.ROOT + "/lockstep", "copy", "--force", "-", target.toString())
                .redirectError(directory.resolve("log").toFile())
                .start();
        OutputStream input = copy.getOutputStream();
        input.write(data);
        input.flush();
        await().atMost(Lockstep.RUN_LIMIT).until(() -> temporary.toFile().length() > 0);
        return copy;
    }

    /// Runs a command, and returns a line `CALL FILE` for each change and each sync.
    private String trace(String command) throws IOException {
        String strace = "strace -f --seccomp-bpf -y -o calls -e trace=%s,%s".formatted(Fault.WRITES, Fault.SYNCS);
        Peer.run("sh", "-c", "cd %s && %s %s/lockstep %s".formatted(directory, strace, Lockstep.ROOT, command))
                .expectSuccess();
        return Files.readString(directory.resolve("calls")).replaceAll("(?m)^\\d+ +(\\w+)\\(\\d+<([^>]*)>.*$", "$1 $2");
    }
}
