package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.node.ObjectNode;

/// Compares `lockstep img bitmap`, `amend` and `resize` with qemu-img on identically created images.
@NeedsPeers
class ImgChangeIT {
    private static final ObjectMapper JSON = new ObjectMapper();

    @TempDir
    private Path directory;

    @Test
    void bitmaps_are_edited_as_by_qemu_img_and_served_as_by_qemu_nbd() throws IOException {
        both("create -q -f qcow2 IMAGE 4M");
        qemuImg("create -q -f qcow2 other.qcow2 4M");
        qemuImg("bitmap --add -g 4k other.qcow2 x");
        write("other.qcow2", "write 3M 5k");
        both("bitmap --add -g 32k IMAGE b0");
        for (String name : List.of("ours.qcow2", "theirs.qcow2")) {
            write(name, "write 64k 1k");
        }
        both("bitmap --add --disable --merge b0 --merge b0 IMAGE copy");
        both("bitmap --merge x -b other.qcow2 -F qcow2 -f qcow2 IMAGE b0");
        both("bitmap --clear --enable --image-opts driver=qcow2,file.filename=IMAGE copy");
        for (String refused : List.of(
                "bitmap IMAGE b0",
                "bitmap --add IMAGE b0",
                "bitmap --remove IMAGE none",
                "bitmap --merge none IMAGE b0",
                "bitmap --add -g 1000 IMAGE new",
                "bitmap --add -b other.qcow2 IMAGE new",
                "bitmap --merge x -F qcow2 IMAGE b0")) {
            bothRefuse(refused);
        }
        same();
        assertEquals(List.of("65536+32768", "3145728+32768"), served("lockstep", "ours.qcow2"));
        for (String image : List.of("ours.qcow2", "theirs.qcow2")) {
            assertEquals(List.of("65536+32768", "3145728+32768"), served("qemu-nbd", image));
        }
        both("bitmap --remove IMAGE b0");
        both("bitmap --remove IMAGE copy");
        same();
    }

    private List<String> served(String server, String image) throws IOException {
        String path = directory.resolve(image).toString();
        if (server.equals("qemu-nbd")) {
            try (PeerServer theirs =
                    PeerServer.startIn(directory, "qemu-nbd", "-r", "-t", "-k", "SOCKET", "-B", "b0", path)) {
                return dirty(theirs.uri());
            }
        }
        String socket = directory.resolve("ours.sock").toString();
        try (Lockstep ours = Lockstep.start("nbd", "-r", "-t", "-k", socket, "-B", "b0", path)) {
            return dirty(ours.uri());
        }
    }

    private static List<String> dirty(String uri) {
        return Peer.run("nbdinfo", "--map=qemu:dirty-bitmap:b0", uri)
                .expectSuccess()
                .output()
                .lines()
                .map(line -> line.strip().split("\\s+"))
                .filter(words -> words[2].equals("1"))
                .map(words -> words[0] + "+" + words[1])
                .toList();
    }

    @Test
    void amend_changes_what_qemu_img_amend_changes() throws IOException {
        qemuImg("create -q -f qcow2 base.qcow2 2M");
        write("base.qcow2", "write -P 7 0 2M");
        // To change the refcount width, QEMU visits every refcount that its table could hold. With one bit and clusters
        // of 64 KiB, that takes most of a minute.
        both("create -q -f qcow2 -o cluster_size=8k -b base.qcow2 -F qcow2 IMAGE");
        for (String name : List.of("ours.qcow2", "theirs.qcow2")) {
            write(name, "write -P 1 100k 300k", "write -z 500k 200k", "write -z -u 1M 64k");
        }
        for (String options : List.of(
                "compat=0.10",
                "compat=v3,lazy_refcounts=on",
                "refcount_bits=64",
                "refcount_bits=1,lazy_refcounts=off",
                "size=3M",
                "refcount_bits=16,compat=v2,size=1M")) {
            both("amend -f qcow2 -o " + options + " IMAGE");
            same();
        }
        for (String refused : Rounds.sample(
                List.of(
                        "amend IMAGE",
                        "amend -o refcount_bits=8 IMAGE",
                        "amend -o lazy_refcounts=on IMAGE",
                        "amend -o cluster_size=4k IMAGE",
                        "amend -o backing_file=other IMAGE",
                        "amend -o compat=1.1,data_file=x IMAGE",
                        "amend -o compat=1.1,data_file_raw=on IMAGE",
                        "amend -o nonsense=1 IMAGE"),
                3)) {
            bothRefuse(refused);
        }
    }

    @Test
    void version_2_is_reached_without_bitmaps_and_without_zero_clusters_in_snapshots() throws IOException {
        qemuImg("create -q -f qcow2 ours.qcow2 2M");
        // The second range of zeroes stays allocated.
        write("ours.qcow2", "write -P 1 0 1M", "write -z 1M 512k", "write -z 768k 192k");
        qemuImg("snapshot -c s ours.qcow2");
        write("ours.qcow2", "write -P 2 1M 64k", "write -z 1536k 64k");
        Files.copy(directory.resolve("ours.qcow2"), directory.resolve("theirs.qcow2"));
        Tool.succeed("img", "bitmap", "--add", directory + "/ours.qcow2", "b");
        both("amend -f qcow2 -o compat=0.10 IMAGE");
        // It leaves wrong COPIED flags where a snapshot shares the cluster.
        qemuImg("check -q -r all theirs.qcow2");
        same();
        both("snapshot -a s IMAGE");
        same();
    }

    @Test
    void growing_allocates_space_and_shrinking_releases_it() throws IOException {
        for (String mode : List.of("off", "metadata", "falloc", "full")) {
            Files.deleteIfExists(directory.resolve("ours.qcow2"));
            both("create -q -f qcow2 IMAGE 1M");
            for (String name : List.of("ours.qcow2", "theirs.qcow2")) {
                write(name, "write -P 1 0 1M");
            }
            both("resize -q --preallocation=" + mode + " IMAGE 5M");
            same();
            // The sizes may differ by one table, depending on its placement.
            assertTrue(Math.abs(kib("theirs.qcow2") - kib("ours.qcow2")) <= 128, mode);
            both("resize -q --shrink IMAGE -4608k");
            same();
            assertTrue(
                    Files.size(directory.resolve("ours.qcow2")) <= Files.size(directory.resolve("theirs.qcow2")), mode);
        }
        bothRefuse("resize -q IMAGE 256k");
        bothRefuse("resize -q --shrink --preallocation=full IMAGE 256k");
    }

    @Test
    void resizing_a_vhd_is_rejected_with_the_reason() {
        for (String subformat : List.of("fixed", "dynamic")) {
            qemuImg("create -q -f vpc -o subformat=%s disk.vhd 1M".formatted(subformat));
            String error = img("resize -f vpc disk.vhd 2M").expectErrorLine();
            assertTrue(error.contains("disk.vhd: cannot be resized"), error);
        }
    }

    @Test
    void a_qcow2_image_is_found_below_a_filter() throws IOException {
        String filtered = " --image-opts driver=compress,file.driver=qcow2,file.file.filename=IMAGE";
        both("create -q -f qcow2 IMAGE 1M");
        both("resize -q --preallocation=metadata" + filtered + " 5M");
        same();
        assertEquals(
                qemuImg("map theirs.qcow2").output().lines().count(),
                qemuImg("map ours.qcow2").output().lines().count());
        both("snapshot -c tuesday" + filtered);
        assertEquals("tuesday", facts("ours.qcow2").at("/snapshots/0/name").asString());
    }

    @Test
    void every_format_with_backing_files_reports_its_own_allocation() {
        for (String format : List.of("qcow", "qed", "vmdk")) {
            qemuImg("create -q -f %s image 4M".formatted(format));
            io(format, "image", "write 2M 64k");
            assertEquals(
                    run("qemu-io", "-c map image").output(),
                    Tool.runIn(directory, "io", "-c", "map", "image").output(),
                    format);
        }
    }

    @Test
    void an_external_data_file_shrinks_with_its_disk() throws IOException {
        qemuImg("create -q -f qcow2 -o data_file=data ours.qcow2 8M");
        img("resize -q --shrink ours.qcow2 3M").expectSuccess();
        assertEquals(3 << 20, Files.size(directory.resolve("data")));
        qemuImg("check -q ours.qcow2");
    }

    @Test
    void a_grown_range_is_mapped_as_by_qemu_img() throws IOException {
        qemuImg("create -q -f raw long 3M");
        qemuImg("create -q -f raw short 512k");
        io("raw", "long", "write -P 7 0 3M");
        for (String mode : List.of("off", "metadata", "falloc", "full")) {
            for (String options : List.of(
                    "-b long -F raw",
                    "-b short -F raw",
                    "-o data_file=IMAGE.data,data_file_raw=off",
                    "-o data_file=IMAGE.data,data_file_raw=on")) {
                Files.deleteIfExists(directory.resolve("ours.qcow2"));
                both("create -q -f qcow2 " + options + " IMAGE 1M");
                both("resize -q --preallocation=" + mode + " IMAGE 2M");
                String what = mode + " " + options;
                assertEquals(mapped("theirs.qcow2"), mapped("ours.qcow2"), what);
                write("ours.qcow2", "read -P 0 1M 1M");
                qemuImg("check -q ours.qcow2");
            }
        }
    }

    @Test
    void a_grown_disk_exposes_old_data_only_from_a_raw_data_file() throws IOException {
        for (String raw : List.of("off", "on")) {
            for (String mode : List.of("off", "metadata")) {
                qemuImg("create -q -f qcow2 -o data_file=d,data_file_raw=%s i 1M".formatted(raw));
                qemuImg("resize -q -f raw d 2M");
                io("raw", "d", "write -P 7 1M 1M");
                img("resize -q --preallocation=" + mode + " i 3M").expectSuccess();
                String there = raw.equals("on") ? "7" : "0";
                write("i", "read -P " + there + " 1M 1M", "read -P 0 2M 1M");
            }
        }
    }

    /// Returns the map without file offsets or file system allocation, which may differ between the programs.
    private String mapped(String name) throws IOException {
        String map = qemuImg("map --output=json " + name).output();
        return map.replaceAll("\"zero\": true, \"data\": true", "\"zero\": false, \"data\": true")
                .replaceAll(", \"offset\": \\d+", ", placed");
    }

    @Test
    void commit_goes_to_the_backing_file_that_its_options_name() throws IOException {
        for (String name : List.of("recorded", "other")) {
            qemuImg("create -q -f qcow2 " + name + " 2M");
        }
        qemuImg("create -q -f qcow2 -b recorded -F qcow2 top");
        write("top", "write -P 7 1M 64k");
        byte[] recorded = Files.readAllBytes(directory.resolve("recorded"));
        String top = "img commit -q --image-opts driver=qcow2,file.filename=top,backing";
        Tool.runIn(directory, (top + "=null").split(" ")).expectErrorLine();
        Tool.runIn(directory, (top + ".file.filename=other").split(" ")).expectSuccess();
        assertArrayEquals(recorded, Files.readAllBytes(directory.resolve("recorded")));
        write("other", "read -P 7 1M 64k", "read -P 0 0 1M");
    }

    @Test
    void commit_accepts_a_name_as_it_appears_in_the_chain() throws IOException {
        Files.createDirectory(directory.resolve("below"));
        for (String name : List.of("base", "below/base")) {
            qemuImg("create -q -f qcow2 " + name + " 2M");
        }
        qemuImg("create -q -f qcow2 -b base -F qcow2 below/middle");
        qemuImg("create -q -f qcow2 -b below/middle -F qcow2 top");
        write("top", "write -P 7 1M 64k");
        img("commit -q -b ./base top").expectSuccess();
        write("below/base", "read -P 7 1M 64k");
        write("below/base", "write -P 0 1M 64k");
        qemuImg("commit -q -b ./base top");
        write("below/base", "read -P 7 1M 64k");
    }

    @Test
    void a_change_of_the_backing_files_name_shows_progress() {
        qemuImg("create -q -f qcow2 IMAGE 1M");
        String rebase = "rebase -u -p -b other -F raw IMAGE";
        assertEquals(qemuImg(rebase).output(), img(rebase).expectSuccess().output());
    }

    private long kib(String name) {
        String path = directory.resolve(name).toString();
        String output = Peer.run("du", "-k", path).expectSuccess().output();
        return Long.parseLong(output.substring(0, output.indexOf('\t')));
    }

    /// Asserts that both images are valid and equal, and that qemu-img describes them identically.
    private void same() throws IOException {
        qemuImg("check -q ours.qcow2");
        qemuImg("check -q theirs.qcow2");
        qemuImg("compare -q ours.qcow2 theirs.qcow2");
        assertEquals(facts("theirs.qcow2"), facts("ours.qcow2"));
    }

    private JsonNode facts(String name) throws IOException {
        Peer.Result result = qemuImg("info --output=json " + name);
        ObjectNode facts = (ObjectNode) JSON.readTree(result.output());
        facts.remove(List.of("filename", "actual-size"));
        return facts;
    }

    /// Runs a command with both Lockstep and qemu-img. Neither may print anything.
    private void both(String arguments) {
        Peer.Result ours = img(arguments.replace("IMAGE", "ours.qcow2")).expectSuccess();
        assertEquals("", ours.output() + ours.errors());
        qemuImg(arguments.replace("IMAGE", "theirs.qcow2"));
    }

    private void bothRefuse(String arguments) throws IOException {
        Path image = directory.resolve("ours.qcow2");
        Path before = directory.resolve("before");
        Files.copy(image, before, StandardCopyOption.REPLACE_EXISTING);
        img(arguments.replace("IMAGE", "ours.qcow2")).expectErrorLine();
        Peer.Result theirs = run("qemu-img", arguments.replace("IMAGE", "theirs.qcow2"));
        assertEquals(1, theirs.exit(), arguments);
        qemuImg("check -q ours.qcow2");
        qemuImg("compare -q before ours.qcow2");
    }

    private Peer.Result img(String arguments) {
        return Tool.runIn(directory, ("img " + arguments).split(" +"));
    }

    private Peer.Result qemuImg(String arguments) {
        return run("qemu-img", arguments).expectSuccess();
    }

    private void write(String image, String... commands) {
        io("qcow2", image, commands);
    }

    /// Runs qemu-io commands on an image.
    private void io(String format, String image, String... commands) {
        List<String> words = new ArrayList<>(List.of("qemu-io", "-f", format));
        for (String command : commands) {
            words.addAll(List.of("-c", command));
        }
        words.add(image);
        Peer.run(new ProcessBuilder(words).directory(directory.toFile()), Lockstep.RUN_LIMIT)
                .expectSuccess();
    }

    private Peer.Result run(String program, String arguments) {
        List<String> words = new ArrayList<>(List.of(program));
        words.addAll(List.of(arguments.split(" +")));
        return Peer.run(new ProcessBuilder(words).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }
}
