package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdProtocol;
import java.io.BufferedReader;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that an embedded server runs without the JVM flags that Lockstep's launcher sets.
class PlainJvmTest {
    private static final int MIB = 1 << 20;

    @TempDir
    private Path directory;

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_server_runs_in_a_jvm_without_special_flags(boolean usesModulePath) throws IOException {
        String classPath = System.getProperty("java.class.path");
        String modules = Stream.of(classPath.split(":"))
                .filter(it -> it.matches(".*/netty-[^/]*jar"))
                .collect(Collectors.joining(":"));
        Path log = directory.resolve("log");
        byte[] bytes = new byte[MIB];
        new Random(1).nextBytes(bytes);
        Path file = Files.write(directory.resolve("disk.raw"), bytes);
        Path socket = directory.resolve("nbd.sock");
        Process server = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-cp",
                        classPath,
                        "--module-path=" + modules,
                        "--add-modules=" + (usesModulePath ? "ALL-MODULE-PATH" : "java.base"),
                        ServeFile.class.getName(),
                        file.toString(),
                        "unix:" + socket,
                        "2")
                .redirectError(log.toFile())
                .start();
        try (BufferedReader output = server.inputReader()) {
            assertEquals("ready: unix:" + socket, output.readLine());
            try (RawClient client = RawClient.simple(new Address.Unix(socket), "disk")) {
                client.request(NbdProtocol.CMD_READ, 1, 0, MIB);
                assertEquals(new RawClient.Simple(0, 1), client.simpleReply());
                assertEquals(ByteBuffer.wrap(bytes), client.receive(MIB));
            }
            assertFalse(Files.readString(log).contains("event loop"));
        } finally {
            server.destroy();
            System.err.print(Files.readString(log));
        }
    }
}
