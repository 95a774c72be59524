package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// A signal ends a tool whose NBD server never answers a read or a write.
@NeedsPeers
class HungToolsIT {
    @TempDir
    Path directory;

    @ParameterizedTest
    @CsvSource({
        "TERM, 143, true, img convert -f raw URI @/out",
        "TERM, 143, true, img convert --force -f raw @/top quorum:2/2:@/out:URI",
        "INT, 130, true, img dd -f raw if=URI of=@/out",
        "TERM, 143, true, img commit @/top",
        "INT, 130, false, copy URI null:"
    })
    void a_signal_ends_the_tool(String signal, int status, boolean waits, String line) throws Exception {
        String uri = "nbd+unix:///?socket=@/s";
        Process server = Peer.start(
                directory.resolve("server.log"),
                words(
                        "nbdkit -f -U @/s -P @/pid --filter=log --filter=delay data 1*1048576 rdelay=600 wdelay=600 logfile=@/requests"));
        Process tool = null;
        try {
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("pid")));
            Lockstep.run(words("img create -f qcow2 -u -F raw -b " + uri + " @/top 1M"))
                    .expectSuccess();
            Peer.run("qemu-io", "-c", "write 0 64k", "" + directory.resolve("top"))
                    .expectSuccess();
            // One case overwrites the overlay's base.
            Lockstep.run(words("img release " + uri)).expectSuccess();
            Path log = directory.resolve("tool.log");
            tool = Lockstep.launch(log, words(line.replace("URI", uri)));
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() ->
                            Files.readString(directory.resolve("requests")).matches("(?s).* (Read|Write|Zero) id=.*"));
            Peer.run("kill", "-" + signal, "" + tool.pid()).expectSuccess();
            assertTrue(tool.waitFor(Lockstep.RUN_LIMIT.toSeconds(), TimeUnit.SECONDS));
            String output = Files.readString(log);
            assertEquals(status, tool.exitValue(), output);
            assertEquals(waits, output.contains("interrupted, and its I/O has not ended"), output);
            assertFalse(Files.exists(directory.resolve("out")));
            assertFalse(Files.exists(directory.resolve(".out.partial")));
        } finally {
            server.destroyForcibly();
            if (tool != null) {
                tool.destroyForcibly();
            }
        }
    }

    private String[] words(String line) {
        return line.replace("@", directory.toString()).split(" ");
    }
}
