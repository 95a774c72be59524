package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Copies whose target is their source, or is equal to it. `@` in a command stands for the test's directory, and
/// `=NAME`
/// for an export.
@Slow
@Isolated("replaces the standard streams")
class SourceAsTargetTest {
    private static final FileTime LONG_AGO = FileTime.fromMillis(0);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final byte[] data = new byte[1 << 20];
    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private final Daemon server = new Daemon(monitor);

    @BeforeEach
    void serve() throws Exception {
        new Random(1).nextBytes(data);
        Files.write(directory.resolve("base"), data);
        Files.write(directory.resolve("twin"), data);
        expect(0, "", "img create -f qcow2 -b @base -F raw @top");
        // The overlay hides the start of the base with equal data.
        expect(0, "", "io -C -c read\t0\t64k @top");
        // The exports of the base are writable, so only the check of the source protects it.
        expect(0, "", "img release @base");
        server.serve(KeyValues.parse("addr.type=unix,addr.path=" + directory.resolve("nbd")));
        export("base", "driver=file,locking=off,filename=@base");
        export("alias", "driver=file,locking=off,filename=@base");
        export("twin", "driver=file,locking=off,filename=@twin");
        export(
                "top",
                "driver=qcow2,file.locking=off,file.filename=@top,"
                        + "backing.driver=file,backing.locking=off,backing.filename=@base");
        // Opening the overlay for writing has recorded it again.
        expect(0, "", "img release @base");
    }

    private void export(String name, String options) throws Exception {
        server.execute(
                "blockdev-add",
                KeyValues.parse(options.replace("@", directory + "/")).with("node-name", name));
        server.execute(
                "block-export-add", KeyValues.parse("type=nbd,writable=on,id=%1$s,node-name=%1$s".formatted(name)));
    }

    @AfterEach
    void stop() throws Exception {
        try (monitor) {
            server.close();
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "img convert =base =base",
                "img convert -O qcow2 =base =base",
                "img convert -n =base =base",
                "img convert -U -O qcow2 -o data_file=@base @top @new",
                "img convert -U @top quorum:1/2:@new:@base",
                "img convert -n -U @top @base",
                "img convert -n -U --target-image-opts @base driver=quorum,children.0.driver=file,children.0.filename=@base",
                "img convert -O qcow2 =base =alias",
                "img dd -O qcow2 if=nbd+unix:///base?socket=@nbd of=nbd+unix:///alias?socket=@nbd",
                "copy =base =alias",
                "copy =base =base",
                "copy =base quorum:1/1:nbd+unix:///base?socket=@nbd"
            })
    void a_target_that_the_source_reads_is_not_changed(String command) throws IOException {
        expect(1, "holds data of", command);

        assertArrayEquals(data, read("base"));
    }

    @Test
    void a_target_may_equal_the_source_or_share_its_backing_file_or_lie_beside_it() throws IOException {
        expect(0, "", "img convert =top @twin");
        expect(0, "", "img convert -n =top =twin");
        expect(0, "", "copy =top =twin");
        assertArrayEquals(data, read("twin"));

        expect(0, "", "img create -f qcow2 -b @base -F raw @new");
        expect(0, "", "img convert -n -O qcow2 =top @new");
        expect(0, "", "img convert -n -O qcow2 @base @new");
        expect(0, "", "img convert -n --image-opts --target-image-opts driver=null-co,size=1M driver=null-co,size=1M");

        String half = " driver=raw,size=512k,file.driver=nbd,file.path=@nbd,file.export=twin,offset=";
        expect(0, "", "img convert --force -n --image-opts --target-image-opts" + half + "0" + half + "512k");
        assertArrayEquals(Arrays.copyOf(data, 512 << 10), Arrays.copyOfRange(read("twin"), 512 << 10, data.length));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "img convert -n =base @short",
                "img convert -n -c =base @twin",
                "img convert -n --bitmaps =top @twin",
                "img convert -O qcow2 -o extended_l2=on,cluster_size=512 =base @twin",
                "img convert -O qcow2 -o data_file=@missing/data =base @twin",
                "img convert =base quorum:1/2:@twin:@missing/child",
                "img convert =base quorum:1/2,state=@short:@twin:@new"
            })
    void a_command_that_is_rejected_writes_nothing(String command) throws IOException {
        Path twin = Files.setLastModifiedTime(directory.resolve("twin"), LONG_AGO);
        Path shorter = Files.write(directory.resolve("short"), Arrays.copyOf(data, 4096));
        Files.setLastModifiedTime(shorter, LONG_AGO);

        expect(1, "", command);

        assertEquals(LONG_AGO, Files.getLastModifiedTime(twin));
        assertEquals(LONG_AGO, Files.getLastModifiedTime(shorter));
    }

    @ParameterizedTest
    @ValueSource(strings = {"-n", "-O raw", "-O qcow2"})
    void nothing_is_written_beyond_the_copy(String options) throws Exception {
        exportRejectingWrites("twin", 1024);

        expect(
                0,
                "",
                "img convert --force %s --image-opts driver=raw,size=64k,file.filename=@base =guarded"
                        .formatted(options));
    }

    @Test
    void nothing_is_written_below_the_format_of_an_existing_image() throws Exception {
        expect(0, "", "img convert -O qcow2 @base @image");
        Files.copy(directory.resolve("image"), directory.resolve("copy"));
        exportRejectingWrites("copy", 0);

        expect(0, "", "img convert -n -O qcow2 @image =guarded");
    }

    @ParameterizedTest
    @ValueSource(strings = {"img convert -n", "copy"})
    void a_copy_writes_no_more_than_its_source(String command) throws Exception {
        expect(0, "", command + " =base =twin");

        JsonNode exports = monitor.execute("query-blockstats", Json.object());
        assertEquals(
                data.length,
                exports.valueStream()
                        .mapToLong(it -> it.at("/stats/wr_bytes").asLong())
                        .sum());
    }

    private void exportRejectingWrites(String file, int sector) throws Exception {
        export(
                "guarded",
                ("driver=blkdebug,image.driver=file,image.locking=off,image.filename=@%s,"
                                + "inject-error.0.event=none,inject-error.0.iotype=write,inject-error.0.sector=%d")
                        .formatted(file, sector));
        expect(1, "", "io -f raw -c write\t%d\t512 =guarded".formatted(sector * 512));
    }

    private byte[] read(String file) throws IOException {
        return Files.readAllBytes(directory.resolve(file));
    }

    private void expect(int status, String fragment, String command) {
        new CommandRunner(directory)
                .expect(status, fragment, command.replaceAll(" =(\\w+)", " nbd+unix:///$1?socket=@nbd"));
    }
}
