package dev.lockstep.cli.demo;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;

/// `lockstep demo quorum`.
@Command(
        name = "quorum",
        description = {
            "Serve two images as a mirror, corrupt one, and see a checksum find and repair the damage.",
            "",
            "The demo runs in a temporary directory, and needs no other program. The exit status is 0 only if the"
                    + " client read the right data and both images contain it at the end."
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
        stage.beginStep("Serve two images as a mirror. Either of them suffices to run it.");
        stage.export("LOCKSTEP_STATE_DIR", stage.file("state").toString());
        List<Path> images = List.of(stage.file("a.raw"), stage.file("b.raw"));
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
                "quorum:1/2:%s:%s".formatted(images.toArray()));

        stage.beginStep("A client writes to the disk. Each block gets a checksum.");
        new Random(1).nextBytes(data);
        String _ =
                stage.run("copy", Files.write(stage.file("written.raw"), data).toString(), served.uri());

        stage.beginStep("The image from which the server reads is corrupted.");
        try (RandomAccessFile victim = new RandomAccessFile(images.getFirst().toFile(), "rw")) {
            victim.write(new byte[DAMAGE_BYTES]);
        }
        stage.print("the first %d bytes of %s were overwritten with zeroes".formatted(DAMAGE_BYTES, images.getFirst()));

        stage.beginStep("The client reads the disk. The checksum rejects that block, and the other image repairs it.");
        Path read = stage.file("read.raw");
        String _ = stage.run("copy", served.uri(), read.toString());
        requireContents(read, data);
        // The stage shortens the paths, so their heading must lose as much.
        String padding = " ".repeat(stage.file("").toString().length() + 1);
        stage.runQuietly("quorum", "status", "--monitor", monitor)
                .lines()
                .forEach(line -> stage.print("  " + line.replace(padding, "")));

        stage.beginStep("Stop the server, and compare the images.");
        served.server().terminate();
        for (Path image : images) {
            requireContents(image, data);
        }
        stage.print("the client read what it had written, and both images contain it");
    }

    private static void requireContents(Path file, byte[] written) throws IOException {
        int offset = Arrays.mismatch(written, Files.readAllBytes(file));
        if (offset >= 0) {
            throw new IOException("%s differs from what the client wrote at offset %d".formatted(file, offset));
        }
    }
}
