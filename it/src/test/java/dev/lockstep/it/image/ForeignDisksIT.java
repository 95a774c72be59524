package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests the image formats of other hypervisors, using QEMU's tools to create, read and check images as well.
@NeedsPeers
class ForeignDisksIT {
    private static final int DISK_BYTES = 9 << 20;

    @TempDir
    private Path directory;

    @ParameterizedTest
    @CsvSource({
        "vdi, ''",
        "vdi, 'static=on'",
        "vpc, ''",
        "vpc, 'subformat=fixed,force_size=on'",
        "vhdx, ''",
        "vhdx, 'subformat=fixed,block_size=1M'",
        "vmdk, ''",
        "vmdk, 'subformat=monolithicFlat'",
        "vmdk, 'subformat=twoGbMaxExtentSparse'",
        "vmdk, 'subformat=streamOptimized'",
        "parallels, ''",
        "qcow, ''"
    })
    void either_reads_and_writes_what_the_other_made(String format, String options) throws IOException {
        makeRaw();
        List<String> convert = new ArrayList<>(List.of("convert", "-f", "raw", "-O", format));
        if (!options.isEmpty()) {
            convert.addAll(List.of("-o", options));
        }
        convert.add("disk.raw");
        tool("qemu-img", convert, "theirs");
        ours("img", convert, "ours");
        List<String> write = List.of("-f", format, "-c", "write -P 7 300k 70k", "-c", "write -z 1M 1M");
        ours("io", write, "theirs");
        ours("io", write, "ours");
        List<String> raw = new ArrayList<>(write);
        raw.set(1, "raw");
        tool("qemu-io", raw, "disk.raw");
        for (String image : List.of("theirs", "ours")) {
            List<String> compare = List.of("compare", "-f", format, "-F", "raw", image);
            tool("qemu-img", compare, "disk.raw");
            ours("img", compare, "disk.raw");
            Peer.Result check = img("qemu-img", List.of("check", "-f", format), image);
            assertTrue(List.of(0, 63).contains(check.exit()), check.toString());
        }
    }

    @ParameterizedTest
    @CsvSource({"vpc, fixed", "vmdk, monolithicFlat", "vmdk, twoGbMaxExtentFlat", "vmdk, twoGbMaxExtentSparse"})
    void a_map_gives_the_file_and_offset_of_data(String format, String kind) {
        tool("qemu-img", List.of("create", "-f", format, "-o", "subformat=" + kind, "disk"), "3G");
        tool("qemu-io", List.of("-f", format, "-c", "write 1M 64k", "-c", "write 2047M 2M"), "disk");
        assertEquals(
                img("qemu-img", List.of("map", "-f", format), "disk")
                        .expectSuccess()
                        .output(),
                Tool.runIn(directory, "img", "map", "-f", format, "disk")
                        .expectSuccess()
                        .output());
    }

    /// Creates a raw image with random data and a hole.
    private void makeRaw() throws IOException {
        Random random = new Random(5);
        byte[] noise = new byte[700_000];
        random.nextBytes(noise);
        try (FileChannel raw =
                FileChannel.open(directory.resolve("disk.raw"), StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            raw.write(ByteBuffer.wrap(noise), 100_000);
            raw.write(ByteBuffer.wrap(noise), DISK_BYTES - noise.length);
        }
    }

    @Test
    void an_image_in_several_files_opens_in_the_daemon_though_their_names_changed_case() throws IOException {
        makeRaw();
        tool(
                "qemu-img",
                List.of("convert", "-O", "vmdk", "-o", "subformat=twoGbMaxExtentFlat", "disk.raw"),
                "Disk.vmdk");
        Files.move(directory.resolve("Disk-f001.vmdk"), directory.resolve("DISK-F001.VMDK"));
        try (StorageDaemon daemon = StorageDaemon.start(
                directory, StorageDaemon.OURS, "--nbd-server", "addr.type=unix,addr.path=nbd.sock")) {
            daemon.monitor()
                    .execute(
                            "blockdev-add",
                            "{'driver': 'vmdk', 'node-name': 'd', 'file': {'driver': 'file', 'filename': '%s'}}"
                                    .formatted(directory.resolve("Disk.vmdk")));
            daemon.monitor()
                    .execute(
                            "block-export-add",
                            "{'type': 'nbd', 'id': 'e', 'node-name': 'd', 'name': 'd', 'writable': true}");
            tool("qemu-img", List.of("compare", "-f", "raw", "disk.raw"), daemon.uri("d"));
        }
    }

    private void tool(String program, List<String> arguments, String last) {
        img(program, arguments, last).expectSuccess();
    }

    private Peer.Result img(String program, List<String> arguments, String last) {
        List<String> command = new ArrayList<>(List.of(program));
        command.addAll(arguments);
        command.add(last);
        return Peer.run(new ProcessBuilder(command).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    private void ours(String command, List<String> arguments, String last) {
        List<String> words = new ArrayList<>(List.of(command));
        words.addAll(arguments);
        words.add(last);
        Peer.Result result = Tool.runIn(directory, words.toArray(new String[0]));
        assertEquals(0, result.exit(), Arrays.toString(new Object[] {words, result}));
    }
}
