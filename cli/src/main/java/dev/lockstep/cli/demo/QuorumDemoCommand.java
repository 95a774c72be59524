package dev.lockstep.cli.demo;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import tools.jackson.databind.JsonNode;

/// `lockstep demo quorum`.
@Command(
        name = "quorum",
        description = {
            "Serve three images as one disk, corrupt one, and see it outvoted and repaired.",
            "",
            "The demo runs in a temporary directory, and needs no other program. The exit status is 0 only if the"
                    + " client read the right data and all three images contain it at the end."
        },
        footer = {"", "Example:", "  lockstep demo quorum"})
final class QuorumDemoCommand implements Callable<Integer> {
    private static final int SIZE_BYTES = 16 << 20;
    private static final int DAMAGE_BYTES = 4096;

    @Override
    public Integer call() throws IOException, InterruptedException {
        try (DemoStage stage = new DemoStage()) {
            run(stage);
        }
        return 0;
    }

    private static void run(DemoStage stage) throws IOException, InterruptedException {
        stage.beginStep("Serve three images as one disk. Two of them must agree on every read.");
        List<Path> images = List.of(stage.file("a.raw"), stage.file("b.raw"), stage.file("c.raw"));
        byte[] data = new byte[SIZE_BYTES];
        for (Path image : images) {
            Files.write(image, data);
        }
        String monitor = "unix:" + stage.file("qmp.sock");
        DemoStage.Started served = stage.start(
                "nbd",
                "-f",
                "raw",
                "-t",
                "-k",
                stage.file("disk.sock").toString(),
                "--monitor",
                monitor,
                "quorum:2/3,repair:%s:%s:%s".formatted(images.toArray()));

        stage.beginStep("A client writes to the disk.");
        new Random(1).nextBytes(data);
        String _ =
                stage.run("copy", Files.write(stage.file("written.raw"), data).toString(), served.uri());

        stage.beginStep("One image is corrupted.");
        try (RandomAccessFile victim = new RandomAccessFile(images.get(1).toFile(), "rw")) {
            victim.seek(SIZE_BYTES / 2);
            victim.write(new byte[DAMAGE_BYTES]);
        }
        stage.print("%d bytes of %s were overwritten with zeroes".formatted(DAMAGE_BYTES, images.get(1)));

        stage.beginStep("The client reads the disk. The corrupt image is outvoted and repaired.");
        Path read = stage.file("read.raw");
        String _ = stage.run("copy", served.uri(), read.toString());
        requireContents(read, data);
        for (JsonNode child : Json.parse(stage.runQuietly("ctl", "--monitor", monitor, "--json", "query-quorum"))) {
            stage.print("  %s: faults %s, repaired bytes %s"
                    .formatted(child.path("filename").asString(), child.path("faults"), child.path("repaired-bytes")));
        }

        stage.beginStep("Stop the server, and compare the images.");
        served.server().terminate();
        for (Path image : images) {
            requireContents(image, data);
        }
        stage.print("the client read what it had written, and all three images contain it");
    }

    private static void requireContents(Path file, byte[] written) throws IOException {
        int offset = Arrays.mismatch(written, Files.readAllBytes(file));
        if (offset >= 0) {
            throw new IOException("%s differs from what the client wrote at offset %d".formatted(file, offset));
        }
    }
}
