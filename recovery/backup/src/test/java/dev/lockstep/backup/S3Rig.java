package dev.lockstep.backup;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Host;
import dev.lockstep.block.Ports;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// A server of `it/rigs/s3`, which may still be starting.
final class S3Rig implements AutoCloseable {
    final int port = Ports.free();

    /// The environment of a client.
    final Map<String, String> variables = new HashMap<>();

    private final List<String> otherPorts =
            Stream.generate(Ports::free).limit(7).map(String::valueOf).toList();
    private final Process process;

    S3Rig(Path directory, String... options) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of(options));
        command.addFirst("../../it/rigs/s3");
        Host.run(command.toArray(String[]::new));
        command.addAll(List.of(directory.toString(), Integer.toString(port)));
        command.addAll(otherPorts);
        process = Host.start(directory.resolve("log"), command.toArray(String[]::new));
        await().ignoreExceptions()
                .until(
                        () -> Files.readAllLines(directory.resolve("environment")),
                        lines -> lines.stream().anyMatch(line -> line.endsWith("://127.0.0.1:" + port)))
                .forEach(line -> variables.put(line.split("=", 2)[0], line.split("=", 2)[1]));
        variables.put("HOME", directory.toString());
    }

    /// Creates a bucket with versioning and Object Lock, in which no version can be deleted for a day.
    void createLockedBucket(String name) throws Exception {
        await().untilAsserted(() -> put(name, "x-amz-bucket-object-lock-enabled: true", ""));
        String rule =
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        put(name + "?object-lock=", "Content-Type: application/xml", rule);
    }

    private void put(String path, String header, String body) throws IOException, InterruptedException {
        Host.run(
                "curl",
                "-sS",
                "--fail-with-body",
                "--noproxy",
                "*",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
                "-u" + variables.get("AWS_ACCESS_KEY_ID") + ":" + variables.get("AWS_SECRET_ACCESS_KEY"),
                "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD",
                "-H" + header,
                "-XPUT",
                "-d",
                body,
                variables.get("AWS_ENDPOINT_URL") + "/" + path);
    }

    @Override
    public void close() throws IOException {
        Process _ = process.destroyForcibly().onExit().join();
        // SeaweedFS has no option for the directory of these sockets.
        String sockets = "seaweedfs-*-grpc-{%s}.sock".formatted(String.join(",", otherPorts));
        try (DirectoryStream<Path> left = Files.newDirectoryStream(Path.of("/tmp"), sockets)) {
            for (Path socket : left) {
                Files.delete(socket);
            }
        }
    }
}
