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
        Path written = command.contains("create") || command.contains(">") ? target : temporary;
        assertEquals(calls.lastIndexOf(" " + written), calls.lastIndexOf("sync " + written) + "sync".length(), calls);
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

    @Test
    void a_new_file_has_no_name_until_it_is_complete() throws Exception {
        String[] repeat = {"copy", directory + "/source", target.toString()};
        Process copy = beginCopy();
        try {
            String error = Tool.run(repeat).expectErrorLine();
            assertTrue(error.contains("another program has this image open"), error);
        } finally {
            copy.destroyForcibly().waitFor();
        }
        assertFalse(Files.exists(target));
        assertTrue(Files.exists(temporary));

        Tool.succeed(repeat);
        assertArrayEquals(data, Files.readAllBytes(target));
        assertFalse(Files.exists(temporary));
    }

    @Test
    void a_file_that_appears_during_a_copy_is_kept() throws Exception {
        Process copy = beginCopy();
        try {
            Files.writeString(target, "another program's");
            copy.getOutputStream().close();
            assertEquals(1, copy.waitFor());
        } finally {
            copy.destroyForcibly();
        }
        String error = Files.readString(directory.resolve("log"));
        assertTrue(error.contains("another program has created it"), error);
        assertEquals("another program's", Files.readString(target));
        assertFalse(Files.exists(temporary));
    }

    private Process beginReplacement() throws IOException {
        Files.writeString(target, "yesterday");
        return beginCopy();
    }

    /// Starts a copy that has written data, and waits for more from its standard input.
    private Process beginCopy() throws IOException {
        ProcessBuilder builder =
                new ProcessBuilder(Lockstep.ROOT + "/lockstep", "copy", "--force", "-", target.toString());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Process copy = builder.redirectError(directory.resolve("log").toFile()).start();
        OutputStream input = copy.getOutputStream();
        input.write(data);
        input.flush();
        await().atMost(Lockstep.RUN_LIMIT).until(() -> temporary.toFile().length() > 0);
        return copy;
    }

    /// Runs a command, and returns a line `CALL FILE` for each change and each sync.
    private String trace(String command) throws IOException {
        // Otherwise strace would also wait for the training of the start-up caches.
        String strace = "LOCKSTEP_NO_BUILD=1 strace -f --seccomp-bpf -y -o calls -e trace=%s,%s"
                .formatted(Fault.WRITES, Fault.SYNCS);
        Peer.run("sh", "-c", "cd %s && %s %s/lockstep %s".formatted(directory, strace, Lockstep.ROOT, command))
                .expectSuccess();
        return Files.readString(directory.resolve("calls")).replaceAll("(?m)^\\d+ +(\\w+)\\(\\d+<([^>]*)>.*$", "$1 $2");
    }
}
