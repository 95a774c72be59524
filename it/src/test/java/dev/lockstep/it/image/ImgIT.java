package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/// Compares `lockstep img` with qemu-img. Each must read the other's images and print the same output for them.
@NeedsPeers
class ImgIT {
    private static final int SIZE = 8 << 20;
    private static final ObjectMapper JSON = new ObjectMapper();

    @TempDir
    Path directory;

    @ParameterizedTest
    @ValueSource(
            strings = {
                "-f qcow2 IMAGE 10M",
                "-f qcow2 -o cluster_size=4k,compat=0.10,preallocation=metadata IMAGE 1M",
                "-f qcow2 -o extended_l2,refcount_bits=0x1,lazy_refcounts IMAGE +1T",
                "-f qcow2 -o compression_type=zstd -o cluster_size=2M IMAGE 1.5G",
                "-f qcow2 -o size=3M,preallocation=falloc IMAGE",
                "-f qcow2 -b base.raw -F raw IMAGE",
                "-f qcow2 -u -b nowhere -F raw IMAGE 1M",
                "-f qcow2 -b base.raw -F raw IMAGE 80M",
                "-f qcow2 -o data_file=data,data_file_raw=on IMAGE 2M",
                "-f raw IMAGE 1000",
                "-f raw -o preallocation=falloc IMAGE 1M",
                "IMAGE 0"
            })
    void create_makes_and_says_what_qemu_img_does(String arguments) throws IOException {
        makeBase();
        Peer.Result theirs = qemuImg("create " + arguments.replace("IMAGE", "theirs"));
        Peer.Result ours = img("create " + arguments.replace("IMAGE", "ours"));
        assertEquals(0, ours.exit(), ours.errors());
        assertEquals(theirs.output().replace("theirs", "ours"), ours.output());
        String theirInfo = qemuImg("info --output=json theirs").output().replace("theirs", "ours");
        String ourInfo = qemuImg("info --output=json ours").output();
        assertEquals(
                theirInfo.replaceAll("\"actual-size\": \\d+", ""), ourInfo.replaceAll("\"actual-size\": \\d+", ""));
        if (arguments.contains("qcow2") && !arguments.contains("nowhere")) {
            qemuImg("check ours").expectSuccess();
            qemuImg("compare theirs ours").expectSuccess();
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "create -f qcow2 ours",
                "create -f foo ours 1M",
                "create -f qcow2 ours abc",
                "create -f qcow2 -o foo=1 ours 1M",
                "create -f qcow2 -b nowhere -F raw ours",
                "create -f qcow2 -b base.raw ours",
                "create -f raw -b base.raw -F raw ours",
                "create -f qcow2 -o cluster_size=3k ours 1M",
                "create -f qcow2 nowhere/ours 1M",
                "create -f qcow2 -o size=1M ours 2M",
                "create -f qcow2 -F raw ours 1M",
                "create -f qcow2 -u -b nowhere ours 1M",
                "create -f qcow2 -u -b ours -F qcow2 ours 1M",
                "info nowhere",
                "info -f qcow2 base.raw",
                "map nowhere",
                "check nowhere",
                "convert base.raw",
                "convert -c -O raw base.raw ours",
                "convert -S 1000 base.raw ours",
                "convert -m 17 base.raw ours",
                "convert -O foo base.raw ours",
                "convert -n -O raw base.raw nowhere",
                "convert -O raw base.raw nowhere/ours",
                "convert --target-is-zero base.raw ours",
                "convert -B base.raw -F raw -O raw base.raw ours",
                "convert -B base.raw -F raw -O qcow2 base.raw base.raw ours",
                "resize -f raw --preallocation=metadata base.raw 20M",
                "resize -f raw base.raw 1M",
                "resize -f raw base.raw abc"
            })
    void what_qemu_img_refuses_is_refused_in_one_sentence(String arguments) throws IOException {
        makeBase();
        byte[] before = Files.readAllBytes(directory.resolve("base.raw"));
        assertNotEquals(0, qemuImg(arguments).exit());
        Files.deleteIfExists(directory.resolve("ours"));
        img(arguments).expectErrorLine();
        assertArrayEquals(before, Files.readAllBytes(directory.resolve("base.raw")));
        assertFalse(Files.exists(directory.resolve("ours")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"-S 1000", "-m 17", "-c -O raw", "-t nonsense", "-r 0"})
    void a_mistyped_option_destroys_no_image(String mistake) throws IOException {
        makeBase();
        Files.writeString(directory.resolve("precious"), "data");
        img("convert " + mistake + " base.raw precious").expectErrorLine();
        assertEquals("data", Files.readString(directory.resolve("precious")));
    }

    @Test
    void output_for_truncated_dirty_and_oddly_named_images_matches_qemu_img() throws IOException {
        qemuImg("create -q -f qcow2 -o lazy_refcounts=on top.qcow2 4M").expectSuccess();
        Peer.run(
                "qemu-io",
                "-c",
                "write 0 1M",
                "-c",
                "sigraise 9",
                directory.resolve("top.qcow2").toString());
        assertSame("info", "top.qcow2");
        assertSame("info --image-opts", "driver=qcow2,file.filename=top.qcow2");
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve("top.qcow2").toFile(), "rw")) {
            file.setLength(100_000);
        }
        assertSame("info", "top.qcow2");
        makeBase();
        assertSame("snapshot -l", "base.raw");
        qemuImg("create -q -f qcow2 longer.qcow2 10M").expectSuccess();
        assertSame("compare base.raw", "longer.qcow2");
        String json = "json:{\"driver\":\"raw\",\"file\":{\"driver\":\"file\",\"filename\":\"base.raw\"}}";
        img("create -f qcow2 -F raw -b " + json + " above.qcow2").expectSuccess();
        assertSame("info --backing-chain", "above.qcow2");
        qemuImg("compare base.raw above.qcow2").expectSuccess();
    }

    @Test
    void output_for_a_backing_chain_matches_qemu_img() throws IOException {
        makeBase();
        qemuImg("create -q -f qcow2 -b base.raw -F raw middle.qcow2").expectSuccess();
        qemuImg("create -q -f qcow2 -b middle.qcow2 -F qcow2 -o extended_l2=on,cluster_size=128k top.qcow2 20M")
                .expectSuccess();
        qemuIo("middle.qcow2", "write -P 3 3M 100k", "write -z 5M 64k");
        qemuIo("top.qcow2", "write -P 9 64k 64k", "write -z 1M 128k", "write -P 7 10M 256k", "write -z 10M 32k");
        qemuImg("snapshot -c one top.qcow2").expectSuccess();
        qemuImg("bitmap --add top.qcow2 bitmap0").expectSuccess();
        for (String file : List.of("base.raw", "middle.qcow2", "top.qcow2")) {
            assertSame("info", file);
            assertSame("info --backing-chain", file);
            assertSameJson("info --output=json", file);
            assertSameJson("info --output=json --backing-chain", file);
            assertSame("map", file);
            assertSameJson("map --output=json", file);
            assertSameJson("map --output=json --start-offset=1M --max-length=3M", file);
            assertSame("check", file);
            assertSameJson("check --output=json", file);
        }
    }

    @Test
    void a_damaged_image_is_checked_and_repaired_as_by_qemu_img() throws IOException {
        makeBase();
        qemuImg("convert -f raw -O qcow2 base.raw sound.qcow2").expectSuccess();
        Files.copy(directory.resolve("sound.qcow2"), directory.resolve("leak.qcow2"));
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve("leak.qcow2").toFile(), "rw")) {
            long refcounts = firstRefcountBlock(file);
            long leaked = file.length() >> 16;
            file.setLength(file.length() + (1 << 16));
            file.seek(refcounts + 2 * leaked);
            file.writeShort(1);
        }
        Files.copy(directory.resolve("sound.qcow2"), directory.resolve("corrupt.qcow2"));
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve("corrupt.qcow2").toFile(), "rw")) {
            file.seek(firstRefcountBlock(file) + 2 * 6);
            file.writeShort(0);
        }
        for (String image : List.of("sound", "leak", "corrupt")) {
            assertSame("check", image + ".qcow2");
            assertSameJson("check --output=json", image + ".qcow2");
            assertEquals(0, img("check -q -r all %s.qcow2".formatted(image)).exit());
            qemuImg("check %s.qcow2".formatted(image)).expectSuccess();
            qemuImg("compare sound.qcow2 %s.qcow2".formatted(image)).expectSuccess();
        }
        assertEquals(63, img("check -f raw base.raw").exit());
    }

    private static long firstRefcountBlock(RandomAccessFile file) throws IOException {
        file.seek(48);
        file.seek(file.readLong());
        return file.readLong();
    }

    @Test
    void snapshots_are_made_applied_and_deleted_and_qemu_img_finds_them() throws IOException {
        makeBase();
        qemuImg("convert -f raw -O qcow2 base.raw disk.qcow2").expectSuccess();
        img("snapshot -c ours disk.qcow2").expectSuccess();
        qemuIo("disk.qcow2", "write -P 9 1M 200k");
        qemuImg("snapshot -c theirs disk.qcow2").expectSuccess();
        assertSame("snapshot -l", "disk.qcow2");
        JsonNode both =
                JSON.readTree(qemuImg("info --output=json disk.qcow2").output()).get("snapshots");
        assertEquals(both.get(1).get("icount"), both.get(0).get("icount"));
        img("snapshot -a ours disk.qcow2").expectSuccess();
        qemuImg("compare base.raw disk.qcow2").expectSuccess();
        img("snapshot -d ours disk.qcow2").expectSuccess();
        img("snapshot -d theirs disk.qcow2").expectSuccess();
        qemuImg("check disk.qcow2").expectSuccess();
        qemuImg("compare base.raw disk.qcow2").expectSuccess();
        img("snapshot -a ours disk.qcow2").expectErrorLine();
    }

    @Test
    void compare_matches_the_messages_and_exit_statuses_of_qemu_img() throws IOException {
        makeBase();
        byte[] base = Files.readAllBytes(directory.resolve("base.raw"));
        Files.write(directory.resolve("same"), base);
        Files.write(directory.resolve("longer"), Arrays.copyOf(base, SIZE + 4096));
        byte[] other = base.clone();
        other[SIZE / 2 + 1000]++;
        Files.write(directory.resolve("other"), other);
        byte[] tail = Arrays.copyOf(base, SIZE + 4096);
        tail[SIZE + 700] = 1;
        Files.write(directory.resolve("tail"), tail);
        qemuImg("convert -f raw -O qcow2 base.raw image").expectSuccess();
        for (String second : List.of("same", "longer", "other", "tail", "image", "nowhere")) {
            for (String options : List.of("", "-q", "-p")) {
                String arguments = "compare %s -f raw base.raw %s".formatted(options, second);
                Peer.Result theirs = qemuImg(arguments);
                Peer.Result ours = img(arguments);
                // The programs print progress at different intervals.
                String progress = "\\(\\d+\\.\\d\\d/100%\\)|\\s";
                assertEquals(
                        theirs.output().replaceAll(progress, ""), ours.output().replaceAll(progress, ""), arguments);
                boolean showsProgress = options.equals("-p") && ours.exit() < 2;
                assertEquals(showsProgress, ours.output().contains("/100%)"), arguments);
                assertEquals(theirs.exit(), ours.exit(), arguments);
            }
        }
        assertEquals(0, img("compare -s base.raw base.raw").exit());
        assertEquals(1, img("compare -s longer base.raw").exit());
        assertEquals(1, img("compare -s image base.raw").exit());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "-o cluster_size=512",
                "-o cluster_size=2M",
                "-o extended_l2=on",
                "-o compat=0.10",
                "-o refcount_bits=64,lazy_refcounts=on",
                "-o preallocation=metadata",
                "-o data_file=data",
                "-S 0",
                "-S 64k",
                "-m 1 -W",
                "-t writethrough -T none"
            })
    void an_image_goes_to_qcow2_and_back_with_every_byte(String options) throws IOException {
        long seed = Seeds.get();
        System.out.println("ImgIT seed " + seed);
        makeSparse(new Random(seed), "source");
        img("convert %s -f raw -O qcow2 source ours".formatted(options)).expectSuccess();
        qemuImg("check ours").expectSuccess();
        qemuImg("compare -f raw source ours").expectSuccess();
        img("convert ours -O raw back").expectSuccess();
        assertArrayEquals(bytes("source"), bytes("back"));
        qemuImg("convert -f raw -O qcow2 source theirs").expectSuccess();
        img("convert -O raw theirs back").expectSuccess();
        assertArrayEquals(bytes("source"), bytes("back"));
        img("compare theirs ours").expectSuccess();
    }

    @Test
    void several_sources_become_one_image() throws IOException {
        makeSparse(new Random(1), "one");
        makeSparse(new Random(2), "two");
        qemuImg("convert -f raw -O qcow2 two two.qcow2").expectSuccess();
        img("convert -O qcow2 one two.qcow2 one ours").expectSuccess();
        qemuImg("convert -O raw one two.qcow2 one theirs").expectSuccess();
        qemuImg("compare theirs ours").expectSuccess();
    }

    @Test
    void only_what_lies_above_the_backing_file_is_copied() throws IOException {
        makeSparse(new Random(3), "base");
        for (String command :
                List.of("create -q -f qcow2 -b base -F raw top", "create -q -f qcow2 -b base -F raw empty")) {
            qemuImg(command).expectSuccess();
        }
        qemuIo("top", "write -P 9 64k 128k", "write -z 1M 1M");
        img("convert -O qcow2 -B base -F raw top ours").expectSuccess();
        img("convert -O qcow2 -o backing_file=base,backing_fmt=raw empty nothing")
                .expectSuccess();
        qemuImg("compare top ours").expectSuccess();
        qemuImg("compare -s top ours").expectSuccess();
        assertTrue(Files.size(directory.resolve("nothing")) < 1 << 20, "the backing file was copied");
    }

    @Test
    void servers_are_sources_and_targets() throws IOException {
        makeSparse(new Random(4), "source");
        try (PeerServer server = PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "memory", "8M")) {
            img("convert", "-n", "-f", "raw", "-O", "raw", "source", server.uri())
                    .expectSuccess();
            img("compare", "-f", "raw", "-F", "raw", "source", server.uri()).expectSuccess();
            img("convert", "-f", "raw", "-O", "qcow2", server.uri(), "ours").expectSuccess();
            qemuImg("compare -f raw source ours").expectSuccess();
        }
    }

    @Test
    void the_cost_of_a_sparse_tebibyte_depends_only_on_its_data() throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(path("huge").toFile(), "rw")) {
            file.setLength(1L << 40);
            file.seek((1L << 40) - 4096);
            file.write(new byte[] {1, 2, 3});
        }
        img("convert -f raw -O qcow2 huge image").expectSuccess();
        img("check image").expectSuccess();
        img("convert -O raw image back").expectSuccess();
        img("compare back image").expectSuccess();
        assertEquals(1L << 40, Files.size(path("back")));
    }

    @Test
    void resize_grows_and_shrinks() throws IOException {
        makeBase();
        img("create -q -f qcow2 image 1M").expectSuccess();
        img("resize image 8M").expectSuccess();
        img("resize -q image +1M").expectSuccess();
        assertTrue(img("info image").output().contains("(9437184 bytes)"));
        qemuImg("check image").expectSuccess();
        assertEquals(
                "Image resized.\n",
                img("resize -f raw base.raw 9M").expectSuccess().output());
        assertEquals("", img("resize -q -f raw base.raw +1M").expectSuccess().output());
        assertEquals(10 << 20, Files.size(path("base.raw")));
        img("resize -f raw --shrink base.raw 1M").expectSuccess();
        assertEquals(1 << 20, Files.size(path("base.raw")));
        img("resize -f raw --shrink base.raw 1500").expectSuccess();
        assertEquals(1500, Files.size(path("base.raw")));
        img("resize image 10000000").expectErrorLine();
    }

    private Path path(String name) {
        return directory.resolve(name);
    }

    private byte[] bytes(String name) throws IOException {
        return Files.readAllBytes(path(name));
    }

    /// Creates a raw image with data in its first and its fifth MiB.
    private void makeBase() throws IOException {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 5);
        try (RandomAccessFile file = new RandomAccessFile(path("base.raw").toFile(), "rw")) {
            file.setLength(SIZE);
            file.write(data);
            file.seek(4 << 20);
            file.write(data, 0, 64 << 10);
        }
    }

    /// Creates a raw image with scattered data, some of which is zeroes.
    private void makeSparse(Random random, String name) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(path(name).toFile(), "rw")) {
            file.setLength(SIZE);
            for (int i = 0; i < 20; i++) {
                byte[] data = new byte[1 + random.nextInt(200_000)];
                random.nextBytes(data);
                Arrays.fill(data, data.length / 3, data.length / 2, (byte) 0);
                file.seek(random.nextInt(SIZE - data.length));
                file.write(data);
            }
        }
    }

    @Test
    void an_error_gives_only_the_reason() {
        assertEquals(
                "lockstep img create: cannot create /sys/image: Permission denied",
                img("create -q -f raw /sys/image 1M").expectErrorLine());
        assertEquals(
                "lockstep img info: '{\"driver\":\"qcow2\"' is not valid JSON: Unexpected end-of-input:"
                        + " expected close marker for Object",
                img("info json:{\"driver\":\"qcow2\"").expectErrorLine());
    }

    private void qemuIo(String image, String... commands) {
        List<String> words = new ArrayList<>(List.of("qemu-io"));
        for (String command : commands) {
            words.addAll(List.of("-c", command));
        }
        words.add(path(image).toString());
        Peer.run(words.toArray(String[]::new)).expectSuccess();
    }

    private void assertSame(String command, String file) {
        String arguments = command + " " + file;
        Peer.Result theirs = qemuImg(arguments);
        Peer.Result ours = img(arguments);
        assertEquals(theirs.output(), ours.output(), arguments + ": " + ours.errors());
        assertEquals(theirs.exit(), ours.exit(), arguments);
    }

    private void assertSameJson(String command, String file) throws IOException {
        String arguments = command + " " + file;
        Peer.Result theirs = qemuImg(arguments);
        Peer.Result ours = img(arguments);
        assertEquals(JSON.readTree(theirs.output()), JSON.readTree(ours.output()), arguments);
        assertEquals(theirs.exit(), ours.exit(), arguments);
    }

    private Peer.Result qemuImg(String arguments) {
        List<String> words = new ArrayList<>(List.of("qemu-img"));
        words.addAll(List.of(arguments.split(" +")));
        return Peer.run(new ProcessBuilder(words).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    private Peer.Result img(String arguments) {
        return img(arguments.split(" +"));
    }

    private Peer.Result img(String... arguments) {
        List<String> words = new ArrayList<>(List.of("img"));
        words.addAll(List.of(arguments));
        return Tool.runIn(directory, words.toArray(String[]::new));
    }
}
