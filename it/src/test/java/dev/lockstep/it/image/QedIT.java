package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that Lockstep and QEMU can read the QED images that the other creates, writes or serves.
@NeedsPeers
class QedIT {
    @TempDir
    private Path directory;

    @Test
    void creating_serving_and_describing_images_matches_qemu() throws IOException {
        byte[] bytes = new byte[3 << 20];
        new Random(5).nextBytes(bytes);
        Files.write(directory.resolve("base.raw"), bytes);

        String arguments = "create -f qed -o cluster_size=8k,table_size=8 -b base.raw -F raw ";
        Peer.Result theirs = qemuImg(arguments + "theirs 10M");
        assertEquals(
                theirs.expectSuccess().output().replace("theirs", "ours"),
                img(arguments + "ours 10M").expectSuccess().output());
        assertEquals(
                description(qemuImg("info --output=json theirs")).replace("theirs", "ours"),
                description(qemuImg("info --output=json ours")));

        img("convert -O qed base.raw copy").expectSuccess();
        qemuImg("compare base.raw copy").expectSuccess();
        assertEquals(qemuImg("map copy").output(), img("map copy").output());
        assertEquals(qemuImg("check copy").output(), img("check copy").output());

        String socket = directory.resolve("ours.sock").toString();
        try (Lockstep server = Lockstep.start(
                "nbd", "-f", "qed", "-k", socket, directory.resolve("ours").toString())) {
            Peer.run(
                            "qemu-io",
                            "-f",
                            "raw",
                            "-c",
                            "write -P 9 100 5000",
                            "-c",
                            "write -z -u 1M 64k",
                            "-c",
                            "read -P 9 100 5000",
                            "nbd+unix:///?socket=" + socket)
                    .expectSuccess();
            assertEquals(0, server.await());
        }
        qemuImg("check ours").expectSuccess();
        assertEquals(description(qemuImg("info ours")), description(img("info ours")));
        Peer.run(
                        "qemu-io",
                        "-f",
                        "qed",
                        "-c",
                        "read -P 9 100 5000",
                        "-c",
                        "read -P 0 1M 64k",
                        "-c",
                        "read -P 0 3M 7M",
                        directory.resolve("ours").toString())
                .expectSuccess();
    }

    /// Returns the description of an image without its disk usage.
    private static String description(Peer.Result result) {
        return result.expectSuccess().output().replaceAll("(actual-size\":|disk size:).*", "");
    }

    private Peer.Result img(String arguments) {
        return Tool.runIn(directory, words("img", arguments));
    }

    private Peer.Result qemuImg(String arguments) throws IOException {
        return Peer.run(
                new ProcessBuilder(words("qemu-img", arguments)).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    private static String[] words(String program, String arguments) {
        List<String> words = new ArrayList<>(List.of(program));
        words.addAll(List.of(arguments.split(" ")));
        return words.toArray(String[]::new);
    }
}
