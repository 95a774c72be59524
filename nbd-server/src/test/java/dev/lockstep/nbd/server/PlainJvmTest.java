package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdProtocol;
import java.io.BufferedReader;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that an embedded server runs without the JVM flags that Lockstep's launcher sets.
class PlainJvmTest {
    private static final int MIB = 1 << 20;

    @TempDir
    private Path directory;

    @Slow
    @Test
    void a_server_runs_in_a_jvm_without_special_flags() throws IOException {
        byte[] bytes = new byte[MIB];
        new Random(1).nextBytes(bytes);
        Path file = Files.write(directory.resolve("disk.raw"), bytes);
        Path socket = directory.resolve("nbd.sock");
        Process server = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-cp",
                        System.getProperty("java.class.path"),
                        ServeFile.class.getName(),
                        file.toString(),
                        "unix:" + socket)
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        try (BufferedReader output = server.inputReader()) {
            assertEquals("ready: unix:" + socket, output.readLine());
            try (RawClient client = RawClient.simple(new Address.Unix(socket), "disk")) {
                client.request(NbdProtocol.CMD_READ, 1, 0, MIB);
                assertEquals(new RawClient.Simple(0, 1), client.simpleReply());
                assertEquals(ByteBuffer.wrap(bytes), client.receive(MIB));
            }
        } finally {
            server.destroy();
        }
    }
}
