package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.open.Options;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.Arrays;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that a guest's data does not choose the format of its disk. `@` stands for the test's directory.
@Isolated("replaces the standard streams")
class FormatGuessTest {
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    /// The contents of `disk.raw`, whose guest has stored the image `inner` at its start.
    private byte[] guestData = {};

    @BeforeEach
    void createDisk() throws IOException {
        expect(0, "", "img create -f qcow2 @inner 64k");
        guestData = Arrays.copyOf(read("inner"), SIZE);
        Files.write(directory.resolve("disk.raw"), guestData);
    }

    @ParameterizedTest
    @ValueSource(strings = {"@disk.raw", "@link", "@top", "quorum:1/2:@twin:@disk.raw"})
    void a_file_named_raw_is_raw(String source) throws IOException {
        Files.createSymbolicLink(directory.resolve("link"), Path.of("disk.raw"));
        Files.write(directory.resolve("twin"), guestData);
        createOverlayWithoutFormat("disk.raw");
        expect(0, "", "img convert %s @copy".formatted(source));
        assertArrayEquals(guestData, read("copy"));
    }

    @Test
    void the_guest_of_a_file_named_raw_may_write_a_header() {
        String output = new CommandRunner(directory).expect(0, "", "io -c write\t-s\t@inner\t0\t512 @disk.raw");
        assertFalse(output.contains("probing guessed raw"), output);
        expect(0, "file format: raw", "img info @disk.raw");
    }

    @Test
    void a_misnamed_image_is_neither_created_nor_taken_for_raw() throws IOException {
        expect(1, "another extension", "img create -f qcow2 @new.raw 1M");
        expect(1, "another extension", "img convert -O vmdk @inner @new.raw");
        assertFalse(Files.exists(directory.resolve("new.raw")));

        Files.copy(directory.resolve("inner"), directory.resolve("new.raw"));
        expect(1, "-f qcow2", "io -c write\t0\t512 @new.raw");
        assertArrayEquals(read("inner"), read("new.raw"));
        expect(0, "", "io -f qcow2 -c write\t0\t512 @new.raw");
    }

    @Test
    void an_overlay_that_needs_its_format_still_protects_its_base() throws IOException {
        expect(0, "", "img create -f qcow2 -F raw -b disk.raw @top");
        expect(0, "", "io -c write\t0\t512 @top");
        Files.move(directory.resolve("top"), directory.resolve("top.raw"));
        expect(1, "top.raw", "io -c write\t0\t512 @disk.raw");
    }

    @ParameterizedTest
    @ValueSource(strings = {"disk.vhd", "vhd.raw"})
    void a_fixed_vhd_needs_its_format(String name) throws IOException {
        expect(0, "", "img create -f vpc -o subformat=fixed,force_size=on @new 1M");
        Files.move(directory.resolve("new"), directory.resolve(name));
        expect(1, "-f vpc", "io -c write\t1M\t512 @" + name);
        expect(1, "-f vpc", "img check @" + name);
        expect(0, "file format: vpc", "img info @" + name);

        createOverlayWithoutFormat(name);
        expect(1, "img rebase -u -b FILE -F FORMAT", "img convert @top @copy");
        expect(0, "", "img rebase -u -b %s -F vpc @top".formatted(name));
        expect(0, "", "img convert @top @copy");
    }

    @Test
    void an_export_needs_its_format_only_if_it_has_a_header() throws Exception {
        String uri = "nbd+unix:///disk?socket=@nbd";
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(monitor)) {
            daemon.execute("blockdev-add", options("driver=file,node-name=disk,filename=@disk.raw"));
            daemon.execute("blockdev-add", options("driver=memory,node-name=source,size=1M"));
            daemon.serve(options("addr.type=unix,addr.path=@nbd"));
            daemon.execute("block-export-add", options("type=nbd,id=e,node-name=disk,writable=on"));
            expect(1, "which a guest may have written", "img convert %s @copy".formatted(uri));
            expect(0, "file format: qcow2", "img info " + uri);
            Exception refusal = assertThrows(
                    Exception.class,
                    () -> daemon.execute(
                            "drive-mirror", options("device=source,job-id=j,sync=full,mode=existing,target=" + uri)));
            assertTrue(String.valueOf(refusal.getMessage()).contains("'format' in QMP"), refusal::toString);

            expect(0, "", "io -f raw -c write\t0\t512 " + uri);
            expect(0, "", "img convert %s @copy".formatted(uri));
            assertEquals(SIZE, read("copy").length);
        }
    }

    private Options options(String text) {
        return KeyValues.parse(new CommandRunner(directory).expand(text));
    }

    /// Creates `top` as old programs did, by changing the type of the header extension with the backing format.
    private void createOverlayWithoutFormat(String backing) throws IOException {
        expect(0, "", "img create -u -f qcow2 -F raw -b %s @top 1M".formatted(backing));
        byte[] image = read("top");
        image[new String(image, StandardCharsets.ISO_8859_1).indexOf("\u00e2y*\u00ca")] = 1;
        Files.write(directory.resolve("top"), image);
    }

    private byte[] read(String name) throws IOException {
        return Files.readAllBytes(directory.resolve(name));
    }

    private void expect(int status, String fragment, String command) {
        String _ = new CommandRunner(directory).expect(status, fragment, command);
    }
}
