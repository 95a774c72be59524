package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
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
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests how VM management software uses the image tools: snapshots of disks in use, incremental backups, symbolic
/// links to images and memory limits.
@NeedsPeers
class ImgWorkflowIT {
    @TempDir
    private Path directory;

    @Test
    void a_disk_in_use_gets_an_external_snapshot() {
        img("create -f qcow2 disk 1M").expectSuccess();
        String socket = directory.resolve("socket").toString();
        String disk = directory.resolve("disk").toString();
        try (Lockstep running = Lockstep.start("nbd", "-f", "qcow2", "-t", "-k", socket, disk)) {
            img("create -f qcow2 -b disk -F qcow2 overlay").expectSuccess();
            String refused = img("info disk").expectErrorLine();
            assertTrue(refused.contains(": Failed to get shared \"write\" lock"), refused);
            assertTrue(running.isAlive(), "its server has ended");
        }
        run("qemu-img", "check -q overlay").expectSuccess();
    }

    @Test
    void a_standalone_image_is_rebased_onto_a_backing_file() {
        run("qemu-img", "create -q -f raw base 1M").expectSuccess();
        write("raw", "base", "write -P 7 0 1M");
        for (String format : List.of("qcow2", "qed", "raw")) {
            run("qemu-img", "create -q -f %s source 1M".formatted(format)).expectSuccess();
            write(format, "source", "write -P 1 64k 64k");
            for (String compressed : List.of("", "-c")) {
                img("convert --force -f %s -O qcow2 %s -B base -F raw source copy".formatted(format, compressed))
                        .expectSuccess();
                run("qemu-img", "compare -f %s source copy".formatted(format)).expectSuccess();
            }
        }
    }

    @Test
    void a_zero_size_image_can_grow_and_have_snapshots() {
        for (String maker : List.of("qemu-img", "lockstep")) {
            tool(maker, "create -q -f qcow2 empty 0").expectSuccess();
            run("qemu-img", "check -q empty").expectSuccess();
            img("snapshot -c none empty").expectSuccess();
            img("resize empty 1M").expectSuccess();
            img("snapshot -c some empty").expectSuccess();
            write("qcow2", "empty", "write -P 3 0 1M");
            for (String change : List.of("-a none", "-a some", "-d none", "-d some")) {
                img("snapshot " + change + " empty").expectSuccess();
                run("qemu-img", "check -q empty").expectSuccess();
            }
            write("qcow2", "empty", "read -P 0 0 1M");
        }
    }

    @Test
    void a_backup_program_finds_the_dirty_ranges() {
        run("qemu-img", "create -q -f qcow2 disk 10M").expectSuccess();
        write("qcow2", "disk", "write 0 1M");
        run("qemu-img", "bitmap --add disk b").expectSuccess();
        write("qcow2", "disk", "write 2M 128k", "write -z 5M 64k");
        String disk = directory.resolve("disk").toString();
        try (PeerServer server =
                PeerServer.startIn(directory, "qemu-nbd", "-r", "-t", "-k", "SOCKET", "-B", "b", disk)) {
            String map = "map --output=json --image-opts driver=nbd,server.type=unix,server.path=%s"
                            .formatted(server.socket())
                    + ",x-dirty-bitmap=qemu:dirty-bitmap:";
            assertEquals(
                    run("qemu-img", map + "b").expectSuccess().output(),
                    img(map + "b").expectSuccess().output());
            assertTrue(img(map + "c").expectErrorLine().contains("qemu:dirty-bitmap:c"));
        }
    }

    @Test
    void a_symbolic_link_to_an_image_is_always_preserved() throws IOException {
        Path real = directory.resolve("real");
        Path link = directory.resolve("link");
        Files.createSymbolicLink(link, Path.of("real"));
        img("create -f raw link 1M").expectSuccess();
        assertEquals(1 << 20, Files.size(real));
        Files.delete(real);
        img("create -f qcow2 -b none -F raw link 1M").expectErrorLine();
        img("convert -O qcow2 none link").expectErrorLine();
        Files.createSymbolicLink(directory.resolve("loop"), Path.of("loop"));
        img("create -f raw loop 1M").expectErrorLine();
        assertTrue(Files.isSymbolicLink(link));
        assertTrue(Files.notExists(real));
    }

    @Test
    void a_repair_reports_lost_data_and_exposes_no_stale_data() throws IOException {
        run("qemu-img", "create -q -f raw base 1M").expectSuccess();
        write("raw", "base", "write -P 7 0 1M");
        run("qemu-img", "create -q -f qcow2 -b base -F raw disk").expectSuccess();
        write("qcow2", "disk", "write -P 1 0 64k", "write -P 2 64k 64k");
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve("disk").toFile(), "rw")) {
            file.setLength(file.length() - (64 << 10));
        }
        assertEquals(2, img("check disk").exit());
        Peer.Result repaired = img("check -r all disk");
        assertEquals(2, repaired.exit());
        assertTrue(repaired.output().contains("1 clusters or tables"), repaired.output());
        img("check disk").expectSuccess();
        run("qemu-img", "check -q disk").expectSuccess();
        write("qcow2", "disk", "read -P 1 0 64k", "read -P 0 64k 64k", "read -P 7 128k 64k");
    }

    @Test
    void a_gibibyte_of_address_space_is_enough() {
        run("qemu-img", "create -q -f raw source 64M").expectSuccess();
        write("raw", "source", "write -P 5 0 32M");
        for (String command : List.of(
                "convert -f raw -O qcow2 source copy",
                "convert -c -m 16 -W -f qcow2 -O qcow2 copy small",
                "info small",
                "check small")) {
            String lockstep = "--as=1073741824 %s/lockstep img ".formatted(Lockstep.ROOT);
            run("prlimit", lockstep + command).expectSuccess();
        }
        run("qemu-img", "compare -f raw source small").expectSuccess();
    }

    @Test
    void sigusr1_prints_the_progress_of_a_copy() throws Exception {
        run("qemu-img", "create -q -f raw source 8M").expectSuccess();
        write("raw", "source", "write -P 5 0 8M");
        Process copying = Lockstep.launch(
                directory.resolve("log"),
                "img",
                "convert",
                "-r",
                "4M",
                directory.resolve("source").toString(),
                directory.resolve("copy").toString());
        await().atMost(Duration.ofMinutes(1)).until(() -> Files.exists(directory.resolve(".copy.partial")));
        Peer.run("kill", "-USR1", Long.toString(copying.pid())).expectSuccess();
        assertEquals(0, copying.waitFor(), () -> "see " + directory.resolve("log"));
        String log = Files.readString(directory.resolve("log"));
        assertTrue(log.matches(" +\\(\\d+\\.\\d\\d/100%\\)\n"), log);
        run("qemu-img", "compare -f raw -F raw source copy").expectSuccess();
    }

    private Peer.Result img(String arguments) {
        return Tool.runIn(directory, words("img", arguments).toArray(String[]::new));
    }

    private Peer.Result tool(String name, String arguments) {
        return name.equals("lockstep") ? img(arguments) : run(name, arguments);
    }

    private Peer.Result run(String program, String arguments) {
        return Peer.run(
                new ProcessBuilder(words(program, arguments)).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    private static List<String> words(String first, String others) {
        List<String> words = new ArrayList<>(List.of(first));
        words.addAll(Arrays.asList(others.split(" +")));
        return words;
    }

    /// Runs qemu-io, which fails if a read does not match its pattern.
    private void write(String format, String image, String... commands) {
        List<String> words = new ArrayList<>(List.of("qemu-io", "-f", format));
        for (String command : commands) {
            words.addAll(List.of("-c", command));
        }
        words.add(image);
        Peer.Result result = Peer.run(new ProcessBuilder(words).directory(directory.toFile()), Lockstep.RUN_LIMIT);
        result.expectSuccess();
        assertTrue(!result.output().contains("failed"), result.output());
    }
}
