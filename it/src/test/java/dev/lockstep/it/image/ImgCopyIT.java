package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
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
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.ObjectMapper;

/// Compares `lockstep img dd`, `measure`, `bench` and the less common options of `convert` with qemu-img.
@NeedsPeers
class ImgCopyIT {
    private static final int SIZE = 6 << 20;
    private static final int ROUNDS = 6;
    private static final ObjectMapper JSON = new ObjectMapper();

    @TempDir
    Path directory;

    private final Random random = random();

    private static Random random() {
        long seed = Seeds.get();
        System.out.println("ImgCopyIT seed " + seed);
        return new Random(seed);
    }

    @Test
    void measure_matches_qemu_img() throws IOException {
        makeSource("base", "cluster_size=" + (512 << random.nextInt(8)));
        qemuImg("bitmap --add -g 512 base one");
        qemuImg("bitmap --add base other");
        // Whether unwritten ranges count as data depends on the page cache.
        byte[] _ = Files.readAllBytes(path("base"));
        List<String> targets = new ArrayList<>(List.of("-O raw base", "-O qcow2 base"));
        for (int round = 0; round < ROUNDS; round++) {
            int bits = 9 + random.nextInt(13);
            boolean extended = bits >= 14 && random.nextBoolean();
            long most = 1L << (bits + 20);
            targets.add("-O qcow2 -o cluster_size=%d,extended_l2=%s,refcount_bits=%d,preallocation=%s %s"
                    .formatted(
                            1 << bits,
                            extended ? "on" : "off",
                            1 << random.nextInt(7),
                            random.nextBoolean() ? "off" : "full",
                            random.nextBoolean() ? "base" : "--size " + (1 + random.nextLong(most))));
        }
        for (String target : targets) {
            String json = "measure --output=json " + target;
            assertEquals(JSON.readTree(qemuImg(json)), JSON.readTree(img(json)), json);
        }
        assertEquals(qemuImg("measure -O qcow2 base"), img("measure -O qcow2 base"));
    }

    @Test
    void dd_honours_its_operands() throws IOException {
        makeSource("source", "cluster_size=4096");
        for (int round = 0; round < ROUNDS; round++) {
            int block = 1 + random.nextInt(100_000);
            int skip = random.nextInt(SIZE / block + 1);
            int count = random.nextInt(SIZE / block + 1);
            String command = "dd bs=%d skip=%d count=%d if=source of=".formatted(block, skip, count);
            img(command + "ours --force");
            qemuImg(command + "theirs");
            assertArrayEquals(Files.readAllBytes(path("theirs")), Files.readAllBytes(path("ours")), command);
        }
        img("dd --force bs=1M count=3 skip=1 if=source of=ours");
        assertEquals(2 << 20, Files.size(path("ours")), "skipped blocks count too");
        img("dd --force bs=1M skip=7 if=source of=ours");
        assertEquals(0, Files.size(path("ours")), "beyond the end");
        img("dd -O qcow2 bs=64k skip=10 if=source of=ours");
        qemuImg("dd -O qcow2 bs=64k skip=10 if=source of=theirs");
        qemuImg("compare ours theirs");
        run("dd if=source of=none blocks=7").expectErrorLine();
        assertFalse(Files.exists(path("none")));
    }

    @Test
    void short_options_have_the_long_names_of_newer_qemu_img_versions() {
        makeSource("source", "cluster_size=4096");
        img("create --quiet --format qcow2 --options cluster_size=8k ours 6M");
        img("convert --no-create --source-format=qcow2 --target-format qcow2 source ours");
        img("compare --a-format qcow2 --b-format=qcow2 source ours");
        qemuImg("compare source ours");
    }

    @Test
    void a_snapshot_is_copied_and_measured() throws IOException {
        makeSource("source", "cluster_size=65536");
        qemuImg("convert source before");
        qemuImg("snapshot -c one source");
        Peer.run("qemu-io", "-c", "write -P 9 0 3M", path("source").toString()).expectSuccess();
        for (String snapshot : List.of("one", "snapshot.id=1,snapshot.name=one")) {
            img("convert --force -l %s -O qcow2 source ours".formatted(snapshot));
            assertTrue(qemuImg("compare ours before").contains("identical"));
        }
        assertEquals(qemuImg("measure -l one -O qcow2 source"), img("measure -l one -O qcow2 source"));
        run("convert -l two source none").expectErrorLine();
        run("convert -l one source source none").expectErrorLine();
        run("convert -C -c -O qcow2 source none").expectErrorLine();
        assertFalse(Files.exists(path("none")));
    }

    @Test
    void bitmaps_are_copied_as_qemu_img_copies_them() throws IOException {
        makeSource("source", "cluster_size=65536");
        for (String bitmap : List.of("-g 512 --add source one", "--add --disable source two")) {
            qemuImg("bitmap " + bitmap);
        }
        int offset = 512 * random.nextInt(SIZE / 1024);
        String write = "write -P 9 %d 300k".formatted(offset);
        Peer.run("qemu-io", "-c", write, path("source").toString()).expectSuccess();
        qemuImg("bitmap --merge one source two");
        qemuImg("convert --bitmaps -O qcow2 source theirs");
        img("convert --bitmaps -O qcow2 source ours");
        qemuImg("check ours");
        assertEquals(bitmaps("theirs"), bitmaps("ours"));
        for (String bitmap : List.of("one", "two")) {
            assertEquals(marked("theirs", bitmap), marked("ours", bitmap));
        }
        run("convert --bitmaps -O raw source none").expectErrorLine();
        run("convert --bitmaps -O qcow2 source source none").expectErrorLine();
        run("convert --skip-broken-bitmaps -O qcow2 source none").expectErrorLine();
        assertFalse(Files.exists(path("none")));
    }

    private String bitmaps(String image) throws IOException {
        return JSON.readTree(qemuImg("info --output=json " + image))
                .at("/format-specific/data/bitmaps")
                .toString();
    }

    /// Returns a bitmap's dirty ranges, as a server reports them.
    private String marked(String image, String bitmap) throws IOException {
        try (PeerServer server = PeerServer.startIn(
                directory,
                "qemu-nbd",
                "-r",
                "-t",
                "-k",
                "SOCKET",
                "-f",
                "qcow2",
                "-B",
                bitmap,
                path(image).toString())) {
            return Peer.run("nbdinfo", "--map=qemu:dirty-bitmap:" + bitmap, "--json", server.uri())
                    .expectSuccess()
                    .output();
        }
    }

    /// Uses a server whose disk has one unreadable byte.
    @Test
    void salvage_mode_skips_unreadable_data() throws IOException {
        byte[] disk = new byte[64 << 10];
        random.nextBytes(disk);
        Files.write(path("disk"), disk);
        String read = "pread=if [ $4 -le 5200 ] && [ $(($4+$3)) -gt 5200 ]; then echo EIO no >&2; exit 1; fi; dd if="
                + path("disk")
                + " skip=$4 count=$3 iflag=count_bytes,skip_bytes status=none";
        try (PeerServer server =
                PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "eval", "get_size=echo 64k", read)) {
            String arguments = "-f raw %s ours".formatted(server.uri());
            run("convert " + arguments).expectErrorLine();
            assertFalse(Files.exists(path("ours")));
            Peer.Result salvaged = run("convert --salvage " + arguments).expectSuccess();
            assertTrue(salvaged.errors().contains("the bytes at 5120 are lost"), salvaged.errors());
        }
        Arrays.fill(disk, 5120, 5632, (byte) 0);
        assertArrayEquals(disk, Files.readAllBytes(path("ours")));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "-c 100 -s 8k IMAGE",
                "-c 40 -w -d 4 --flush-interval=10 --pattern=7 IMAGE",
                "-c 30 -w -d 3 --flush-interval=3 --no-drain -o 1M -S 100k IMAGE"
            })
    void bench_matches_qemu_img(String arguments) throws IOException {
        makeSource("theirs", "cluster_size=65536");
        Files.copy(path("theirs"), path("ours"));
        String theirs = qemuImg("bench " + arguments.replace("IMAGE", "theirs"));
        String command = "bench " + arguments.replace("IMAGE", "ours");
        if (arguments.contains("-w")) {
            String refusal =
                    assertThrows(AssertionError.class, () -> img(command)).getMessage();
            assertTrue(refusal.contains("contains data"), refusal);
        }
        String ours = img(command + (arguments.contains("-w") ? " --force" : ""));
        assertEquals(theirs.replaceAll("\\d+\\.\\d{3}", "S"), ours.replaceAll("\\d+\\.\\d{3}", "S"));
        qemuImg("compare ours theirs");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void an_interrupted_conversion_keeps_an_existing_target(boolean there) throws Exception {
        if (there) {
            Files.createFile(path("ours"));
        }
        try (RandomAccessFile file = new RandomAccessFile(path("huge").toFile(), "rw")) {
            file.setLength(1L << 40);
        }
        String source = path("huge").toString();
        String target = path("ours").toString();
        Process converting =
                Lockstep.launch(path("said"), ("img convert -S 0 -r 50M -O qcow2 " + source + " " + target).split(" "));
        Path written = path(there ? "ours" : ".ours.partial");
        await().atMost(Duration.ofMinutes(1)).until(() -> written.toFile().length() > 1 << 20);
        Peer.run("kill", "-INT", Long.toString(converting.pid())).expectSuccess();
        assertEquals(130, converting.waitFor(), () -> transcript());
        assertEquals(there, Files.exists(path("ours")));
        assertEquals(there, Files.exists(written));
    }

    private String transcript() {
        try {
            return Files.readString(path("said"));
        } catch (IOException e) {
            return e.toString();
        }
    }

    private Path path(String name) {
        return directory.resolve(name);
    }

    /// Creates a qcow2 image with a mix of data, zero and unallocated ranges.
    private void makeSource(String name, String options) {
        qemuImg("create -q -f qcow2 -o %s %s %d".formatted(options, name, SIZE));
        List<String> words = new ArrayList<>(List.of("qemu-io"));
        for (int i = 0; i < 12; i++) {
            int length = 512 * (1 + random.nextInt(600));
            int offset = 512 * random.nextInt((SIZE - length) / 512);
            String how = i % 3 == 0 ? "-z" : "-P " + (1 + random.nextInt(255));
            words.addAll(List.of("-c", "write %s %d %d".formatted(how, offset, length)));
        }
        words.add(path(name).toString());
        Peer.run(words.toArray(String[]::new)).expectSuccess();
    }

    private String qemuImg(String arguments) {
        List<String> words = new ArrayList<>(List.of("qemu-img"));
        words.addAll(List.of(arguments.split(" +")));
        ProcessBuilder builder = new ProcessBuilder(words).directory(directory.toFile());
        return Peer.run(builder, Lockstep.RUN_LIMIT).expectSuccess().output();
    }

    private String img(String arguments) {
        return run(arguments).expectSuccess().output();
    }

    private Peer.Result run(String arguments) {
        return Tool.runIn(directory, ("img " + arguments).split(" +"));
    }
}
