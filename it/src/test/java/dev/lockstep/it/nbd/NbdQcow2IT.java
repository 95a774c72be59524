package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Compares `lockstep nbd` with qemu-nbd on qcow2 images and backing chains.
@NeedsPeers
class NbdQcow2IT {
    private static final int CHAINS = Rounds.of(2);
    private static final int LAYERS = 4;

    @TempDir
    Path directory;

    private String top = "";
    private String base = "";

    /// Creates the chain `top`, `sub/mid`, `base`, with data in each layer. The middle one has a snapshot and
    /// bitmaps.
    @BeforeEach
    void makeChain() throws IOException {
        // A backing file outside its overlay's directory is followed because every user may read it.
        Files.setAttribute(directory, "unix:mode", 0755);
        Files.createDirectory(directory.resolve("sub"));
        base = directory.resolve("base").toString();
        top = directory.resolve("top").toString();
        String mid = directory.resolve("sub/mid").toString();
        qemuImg("create", "-f", "qcow2", base, "2M");
        qemuIo(base, "write -P 1 0 1M");
        qemuImg("create", "-f", "qcow2", "-b", "../base", "-F", "qcow2", mid);
        qemuIo(mid, "write -P 2 64k 64k");
        qemuImg("snapshot", "-c", "before", mid);
        qemuImg("bitmap", "--add", "-g", "32k", mid, "b0");
        qemuIo(mid, "write -P 3 256k 100k");
        qemuImg("create", "-f", "qcow2", "-b", "sub/mid", "-F", "qcow2", top);
        qemuIo(top, "write -P 4 512k 64k", "write -z 640k 64k");
    }

    @Test
    void every_way_to_name_a_chain_serves_what_qemu_nbd_serves() throws IOException {
        String mid = directory.resolve("sub/mid").toString();
        same("-r", "-f", "qcow2", "-A", top);
        same("-r", "-A", "-s", top);
        if (Rounds.isSoak()) {
            same("-r", "-A", top);
            same("-f", "qcow2", top);

            same("-r", "-f", "raw", top);
            same("-r", "--image-opts", "driver=qcow2,file.filename=" + top);
        }
        same("-r", "--image-opts", "file.filename=%s,backing.l2-cache-size=1M".formatted(top));
        same(
                "-r",
                "-A",
                "--image-opts",
                "driver=qcow2,file.filename=%s,backing.driver=qcow2,backing.file.filename=%s".formatted(top, base));
        same(
                "-r",
                "-A",
                "json:{'driver':'qcow2','file.filename':'%s','backing':null}"
                        .formatted(top)
                        .replace('\'', '"'));
        for (String snapshot : Rounds.sample(
                List.of("before", "1", "snapshot.name=before", "snapshot.id=1,snapshot.name=before"), 3)) {
            same("-l", snapshot, mid);
        }
        same("-r", "-B", "b0", mid);
        same("-r", "-A", "-B", "b0", top);
    }

    /// A range beyond the end of a shorter layer is attributed to that layer.
    @Test
    void layers_of_any_size_are_mapped_as_by_qemu_nbd_and_qemu_img() throws IOException {
        long seed = Seeds.get();
        System.out.println("layers of any length: seed " + seed);
        Random random = new Random(seed);
        for (int round = 0; round < CHAINS; round++) {
            sameLayers(makeLayers("chain%d-".formatted(round), random));
        }
    }

    @Test
    void a_layer_that_ends_in_zeroes_is_mapped_as_by_qemu_nbd_and_qemu_img() throws IOException {
        String shorter = directory.resolve("shorter").toString();
        String image = directory.resolve("longer").toString();
        qemuImg("create", "-f", "qcow2", "-b", base, "-F", "qcow2", shorter, "64k");
        qemuIoAs("qcow2", shorter, "write -z 0 64k");
        qemuImg("create", "-f", "qcow2", "-b", shorter, "-F", "qcow2", image, "192k");
        qemuIoAs("qcow2", image, "write -P 5 128k 64k");
        sameLayers(image);
    }

    private void sameLayers(String image) throws IOException {
        sameMaps("-r", "-A", "-f", "qcow2", image);
        String[] map = {"map", "--output=json", "-f", "qcow2", image};
        assertEquals(
                Peer.run(command("qemu-img", map)).expectSuccess().output(),
                Tool.run(command("img", map)).expectSuccess().output());
    }

    /// Creates the layers and returns the name of the last one.
    private String makeLayers(String name, Random random) {
        String below = "";
        String format = random.nextBoolean() ? "raw" : "qcow2";
        for (int layer = 0; layer < LAYERS; layer++) {
            String image = directory.resolve(name + layer).toString();
            int clusters = 1 + random.nextInt(8);
            String own = layer == 0 ? format : "qcow2";
            String size = clusters * 64 + "k";
            if (layer == 0) {
                qemuImg("create", "-f", own, image, size);
            } else {
                String belows = layer == 1 ? format : "qcow2";
                qemuImg("create", "-f", own, "-b", below, "-F", belows, image, size);
            }
            // In a raw file, whether zeroes count as data depends on the page cache.
            boolean zero = random.nextInt(3) == 0 && own.equals("qcow2");
            String verb = zero ? "write -z" : "write -P 5";
            qemuIoAs(own, image, verb + " %dk 64k".formatted(random.nextInt(clusters) * 64));
            below = image;
        }
        return below;
    }

    /// qemu-nbd maps a range of a chain as if the top image had no backing file.
    @Test
    void a_range_of_a_chain_has_the_same_data_as_with_qemu_nbd() throws IOException {
        sameBytes("-r", "-o", "65536", "-f", "qcow2", top);
        sameBytes("-r", "--image-opts", "driver=raw,offset=64k,size=64k,file.driver=qcow2,file.file.filename=" + top);
    }

    @Test
    void writes_reach_the_image_and_its_bitmap() throws IOException {
        String mid = directory.resolve("sub/mid").toString();
        try (Lockstep ours = ours("-f", "qcow2", "-B", "b0", mid)) {
            Guest.run(ours.uri(), "write -P 9 1536k 1k", "write -z 0 64k", "flush");
            assertEquals(List.of("0+65536", "262144+131072", "1572864+32768"), dirty(ours.uri()));
            assertEquals(0, ours.terminate());
        }
        qemuImg("check", mid);
        qemuIo(mid, "read -P 9 1536k 1k", "read -P 0 0 64k", "read -P 1 128k 64k");
        try (PeerServer theirs = theirs("-r", "-B", "b0", mid)) {
            assertEquals(List.of("0+65536", "262144+131072", "1572864+32768"), dirty(theirs.uri()));
        }
    }

    @Test
    void a_snapshot_leaves_the_whole_chain_as_it_is() throws IOException {
        List<Path> files = Stream.of("top", "sub/mid", "base")
                .map(name -> directory.resolve(name))
                .toList();
        List<byte[]> before = new ArrayList<>();
        for (Path file : files) {
            before.add(Files.readAllBytes(file));
        }
        try (Lockstep ours = ours("-s", top)) {
            Guest.run(ours.uri(), "write -P 7 0 2M", "read -P 7 0 2M");
            assertEquals(0, ours.terminate());
        }
        for (int index = 0; index < files.size(); index++) {
            assertArrayEquals(before.get(index), Files.readAllBytes(files.get(index)));
        }
    }

    @Test
    void images_that_qemu_nbd_cannot_serve_give_a_one_line_error() throws IOException {
        String missing = directory.resolve("missing").toString();
        qemuImg("create", "-u", "-f", "qcow2", "-b", "gone", "-F", "qcow2", missing, "1M");
        String bochs = directory.resolve("x.bochs").toString();
        Files.writeString(Path.of(bochs), "Bochs Virtual HD Image" + "\0".repeat(1002));
        refused("cannot open the backing file 'gone' of " + missing, missing);
        refused("the image has no snapshot 'none'", "-l", "none", top);
        refused("have a bitmap 'none'", "-B", "none", top);
        refused("not a qcow2 image", "-f", "qcow2", bochs);
        refused("'bogus'", "--image-opts", "driver=qcow2,bogus=1,file.filename=" + top);
        String loop = directory.resolve("loop").toString();
        qemuImg("create", "-u", "-f", "qcow2", "-b", "loop", "-F", "qcow2", loop, "1M");
        Lockstep.run("nbd", loop).expectErrorLine();
        String sentence = Lockstep.run("nbd", "-r", bochs).expectErrorLine();
        assertTrue(sentence.contains("is a bochs image, which is not supported"), sentence);
    }

    private void refused(String reason, String... options) {
        String sentence = Lockstep.run(command("nbd", options)).expectErrorLine();
        assertTrue(sentence.contains(reason), sentence);
        assertEquals(1, Peer.run(command("qemu-nbd", options)).exit(), () -> Arrays.toString(options));
    }

    /// Asserts that both servers return the same data and the same metadata.
    private void same(String... options) throws IOException {
        sameMaps(options);
        sameBytes(options);
    }

    private void sameMaps(String... options) {
        List<String> contexts = new ArrayList<>(List.of("base:allocation"));
        if (List.of(options).contains("-A")) {
            contexts.add("qemu:allocation-depth");
        }
        if (List.of(options).contains("-B")) {
            contexts.add("qemu:dirty-bitmap:b0");
        }
        List<String> output;
        try (PeerServer theirs = theirs(options)) {
            output = maps(theirs.uri(), contexts);
        }
        try (Lockstep ours = ours(options)) {
            assertEquals(output, maps(ours.uri(), contexts), () -> Arrays.toString(options));
            assertEquals("", ours.errors());
        }
    }

    private void sameBytes(String... options) throws IOException {
        Path copy = directory.resolve("theirs.raw");
        Path mine = directory.resolve("ours.raw");
        try (PeerServer theirs = theirs(options)) {
            Peer.run("nbdcopy", theirs.uri(), copy.toString()).expectSuccess();
        }
        try (Lockstep ours = ours(options)) {
            Peer.run("nbdcopy", ours.uri(), mine.toString()).expectSuccess();
        }
        assertEquals(-1, Files.mismatch(copy, mine), () -> Arrays.toString(options));
    }

    private static List<String> maps(String uri, List<String> contexts) {
        return contexts.stream()
                .map(name -> Peer.run("nbdinfo", "--map=" + name, uri)
                        .expectSuccess()
                        .output())
                .toList();
    }

    private static List<String> dirty(String uri) {
        return maps(uri, List.of("qemu:dirty-bitmap:b0"))
                .getFirst()
                .lines()
                .map(line -> line.strip().split("\\s+"))
                .filter(words -> words[2].equals("1"))
                .map(words -> words[0] + "+" + words[1])
                .toList();
    }

    private Lockstep ours(String... options) {
        return Lockstep.start(command("nbd", with("-t", "-k", directory + "/ours.sock", options)));
    }

    private PeerServer theirs(String... options) {
        return PeerServer.startIn(directory, command("qemu-nbd", with("-t", "-k", "SOCKET", options)));
    }

    private static String[] with(String first, String second, String third, String... rest) {
        return Stream.concat(Stream.of(first, second, third), Stream.of(rest)).toArray(String[]::new);
    }

    private static String[] command(String name, String... options) {
        return Stream.concat(Stream.of(name), Stream.of(options)).toArray(String[]::new);
    }

    private static void qemuImg(String command, String... rest) {
        Peer.run(command("qemu-img", command(command, rest))).expectSuccess();
    }

    private static void qemuIo(String image, String... commands) {
        qemuIoAs("qcow2", image, commands);
    }

    private static void qemuIoAs(String format, String image, String... commands) {
        List<String> words = new ArrayList<>(List.of("qemu-io", "-f", format));
        for (String command : commands) {
            words.addAll(List.of("-c", command));
        }
        words.add(image);
        Peer.run(words.toArray(String[]::new)).expectSuccess();
    }
}
