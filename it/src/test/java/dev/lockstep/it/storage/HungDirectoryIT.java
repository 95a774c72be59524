package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.storage.HangingFileSystem.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/// Tests that an image of a served directory fails only its own clients while its file system hangs.
@NeedsRoot
@Timeout(150)
class HungDirectoryIT extends HungFilesFixture {
    @Test
    void other_images_are_listed_and_served_while_some_hang() throws Exception {
        mount(Kind.SILENT);
        Files.createSymbolicLink(directory.resolve("linked"), image(files.root, "a.raw"));
        Tool.succeed(
                "img", "create", "-f", "qcow2", "-F", "raw", "-b", "" + image(files.root, "b"), directory + "/above");
        image(directory, "good.raw");
        Lockstep server = serve(Ports.free(), "--handshake-limit=5", "--directory=" + directory);
        files.hang();
        for (String name : List.of("linked", "above")) {
            assertThrows(BlockException.class, () -> connect(uri("nbd", name)));
            assertTrue(
                    server.errors().matches("(?s).*export '" + name + "': [^\n]* does not respond.*"), server::errors);
        }
        long before = waitingThreads(server);
        for (int attempt = 0; attempt < 20; attempt++) {
            assertThrows(BlockException.class, () -> connect(uri("nbd", "linked")));
        }
        assertThrows(BlockException.class, () -> connect(uri("nbd", "above")));
        assertEquals(before, waitingThreads(server));
        checkServes(uri("nbd", "good.raw"));
        String listed = Peer.run("/usr/sbin/nbd-client", "-l", "-unix", directory + "/nbd.sock")
                .output();
        assertTrue(listed.contains("good.raw"), listed);
        files.thaw();
        eventually(() -> checkServes(uri("nbd", "linked")));
        checkServes(uri("nbd", "above"));
        assertEquals(0, server.terminate(), server::errors);
    }

    /// Counts the threads that wait for a FUSE server.
    private static long waitingThreads(Lockstep server) throws IOException {
        long count = 0;
        try (Stream<Path> threads = Files.list(Path.of("/proc/%d/task".formatted(server.pid())))) {
            for (Path thread : threads.toList()) {
                count += Files.readString(thread.resolve("wchan")).matches(".*(fuse|request_wait).*") ? 1 : 0;
            }
        }
        return count;
    }
}
