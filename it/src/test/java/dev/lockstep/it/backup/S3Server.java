package dev.lockstep.it.backup;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/// An S3 server with TLS and the bucket `backups`: `it/rigs/s3`.
public final class S3Server implements AutoCloseable {
    private static final String RIG = Lockstep.ROOT + "/it/rigs/s3";

    private final Path directory;
    private final Process process;

    public S3Server(Path directory) throws IOException {
        this.directory = directory;
        Peer.run(new ProcessBuilder(RIG), Duration.ofMinutes(5)).expectSuccess();
        int port = Ports.free();
        process = new ProcessBuilder(RIG, directory.toString(), Integer.toString(port))
                .redirectErrorStream(true)
                .redirectOutput(directory.resolve("s3.log").toFile())
                .start();
        String health = "curl -sf --noproxy * --cacert %s/certs/public.crt https://127.0.0.1:%d/minio/health/cluster"
                .formatted(directory, port);
        await().atMost(Duration.ofMinutes(2))
                .pollInterval(Duration.ofMillis(250))
                .until(() -> Peer.run(health.split(" ")).exit() == 0);
    }

    /// Returns the variables of a client, which then reads no file of the user.
    public Map<String, String> environment() throws IOException {
        Map<String, String> variables =
                new HashMap<>(Map.of("AWS_CONFIG_FILE", "/dev/null", "AWS_SHARED_CREDENTIALS_FILE", "/dev/null"));
        for (String line : Files.readAllLines(directory.resolve("environment"))) {
            variables.put(line.substring(0, line.indexOf('=')), line.substring(line.indexOf('=') + 1));
        }
        return variables;
    }

    @Override
    public void close() {
        Process _ = process.destroyForcibly().onExit().join();
    }
}
