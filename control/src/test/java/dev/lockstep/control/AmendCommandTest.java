package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.luks.LuksVolume;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

class AmendCommandTest {
    private static final String OPEN =
            "{'driver': 'luks', 'node-name': 'n', 'key-secret': '%s', 'file': {'driver': 'file', 'filename': '%s'}}";

    @TempDir
    private Path directory;

    @Test
    @Slow
    void a_password_is_replaced_while_the_disk_is_in_use() throws Exception {
        Path file = volume("old");
        try (Monitored daemon = new Monitored(directory)) {
            for (String password : new String[] {"old", "new"}) {
                run(daemon, "object-add", "{'qom-type': 'secret', 'id': '%s', 'data': '%<s'}".formatted(password));
            }
            run(daemon, "blockdev-add", OPEN.formatted("old", file));
            run(daemon, "block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'n'}");
            String add = "'state': 'active', 'new-secret': 'new', 'iter-time': 1";
            assertEquals("", amend(daemon, add));
            assertEquals("", amend(daemon, "'state': 'inactive', 'old-secret': 'old'"));
            String wrong = amend(daemon, add);
            assertTrue(wrong.contains("the password is wrong"), wrong);
            String last = amend(daemon, "'secret': 'new', 'state': 'inactive', 'keyslot': 1");
            assertTrue(last.contains("last password"), last);
            daemon.unexport("e");
            run(daemon, "blockdev-del", "{'node-name': 'n'}");
            String gone = daemon.refusal("blockdev-add", OPEN.formatted("old", file));
            assertTrue(gone.contains("the password is wrong"), gone);
            run(daemon, "blockdev-add", OPEN.formatted("new", file));
        }
    }

    private Path volume(String password) throws Exception {
        Path file = Files.write(directory.resolve("disk"), new byte[4 << 20]);
        try (FileDevice device = FileDevice.open(FileOptions.of(file))) {
            ByteBuffer bytes = ByteBuffer.wrap(password.getBytes(StandardCharsets.UTF_8));
            LuksLock lock = new LuksLock(bytes, Duration.ofMillis(1));
            LuksVolume _ = LuksVolume.create(new Gate(device), 0, lock);
        }
        return file;
    }

    /// Returns the job's error.
    private static String amend(Monitored daemon, String change) throws Exception {
        run(
                daemon,
                "x-blockdev-amend",
                "{'job-id': 'j', 'node-name': 'n', 'options': {'driver': 'luks', %s}}".formatted(change));
        await().atMost(Duration.ofMinutes(1))
                .until(() -> job(daemon).path("status").asString().equals("concluded"));
        String error = job(daemon).path("error").asString();
        run(daemon, "job-dismiss", "{'id': 'j'}");
        return error;
    }

    private static JsonNode job(Monitored daemon) throws Exception {
        return daemon.run("query-jobs", "{}").path(0);
    }

    private static void run(Monitored daemon, String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }
}
