package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what `img create` overwrites, and who can read its files.
@Isolated("replaces the standard streams")
class NewImageTargetsTest {
    private static final String REFUSAL = "contains data. Choose another target, or pass --force";

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private CommandRunner commands;

    @BeforeEach
    void createRunner() {
        commands = new CommandRunner(directory);
    }

    private void run(String command) {
        commands.expect(0, "", command);
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw @a", "qcow2 @a", "raw quorum:2/3:@a:@b:@c", "qcow2 quorum:2/3:@a:@b:@c"})
    void an_image_is_replaced_only_while_it_is_empty(String image) {
        String create = "img create -f %s 4M".formatted(image);
        String named = "-f " + image.replaceFirst(" (-o \\S+ )?", " ");
        run(create);
        run(create);
        run("io -c write\t-P\t7\t3M\t512 " + named);
        commands.expect(1, REFUSAL, create);
        run("io -c read\t-P\t7\t3M\t512 " + named);
        run(create + " --force");
        run("io -c read\t-P\t0\t3M\t512 " + named);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(
            strings = {
                "raw -o preallocation=full",
                "qcow2 -o preallocation=metadata",
                "qcow2 -o preallocation=full",
                "qcow2 -o data_file=@data",
                "qcow2 -o data_file=@data,data_file_raw=on",
                "qcow",
                "qed",
                "parallels",
                "vdi",
                "vdi -o static=on",
                "vpc",
                "vpc -o subformat=fixed",
                "vhdx",
                "vhdx -o subformat=fixed",
                "vmdk",
                "vmdk -o subformat=streamOptimized",
                "vmdk -o subformat=monolithicFlat",
                "vmdk -o subformat=twoGbMaxExtentSparse"
            })
    void every_format_is_replaced_only_while_it_is_empty(String format) {
        an_image_is_replaced_only_while_it_is_empty(format + " @a");
    }

    @ParameterizedTest
    @CsvSource({
        "b,-f raw quorum:2/3:@a:@b:@c 1M",
        "data,-f qcow2 -o data_file=@data @a 1M",
        "a-f002,-f vmdk -o subformat=twoGbMaxExtentFlat @a 3G"
    })
    void data_in_any_file_of_the_image_leaves_all_unchanged(String file, String arguments) throws IOException {
        Path used = Files.write(directory.resolve(file), new byte[] {0, 1});
        commands.expect(1, file + " " + REFUSAL, "img create " + arguments);
        assertArrayEquals(new byte[] {0, 1}, Files.readAllBytes(used));
        assertArrayEquals(new String[] {file}, directory.toFile().list());
    }

    @Test
    void an_image_that_has_more_than_an_empty_disk_is_kept() throws IOException {
        run("img create -f qcow2 @base 1M");
        run("img create -f qcow2 -b base -F qcow2 @overlay");
        run("img create -f qcow2 @snapshot 1M");
        run("img snapshot -c first @snapshot");
        run("img create --object secret,id=s,data=p -f luks -o key-secret=s,iter-time=1 @encrypted 1M");
        // A guest has written a header to its raw disk.
        writeAt(Files.copy(directory.resolve("base"), directory.resolve("guest")), 1 << 20);
        writeAt(Files.copy(directory.resolve("base"), directory.resolve("damaged")), 0x30007);
        for (String image : new String[] {"overlay", "snapshot", "encrypted", "guest", "damaged"}) {
            commands.expect(1, REFUSAL, "img create @%s 1M".formatted(image));
        }
    }

    @Slow
    @Test
    void data_behind_many_allocated_zeroes_is_found() throws IOException {
        run("img create -o preallocation=full @a 300M");
        writeAt(directory.resolve("a"), 299 << 20);
        commands.expect(1, REFUSAL, "img create @a 1M");
    }

    @ParameterizedTest
    @CsvSource({"r--r-----,rw-r-----", "rw-rw----,rw-rw----", "rw-------,rw-------"})
    void an_overlay_gets_the_mode_of_its_base(String base, String overlay) throws IOException {
        run("img create @base 1M");
        assertEquals("rw-------", mode("base"));
        setMode("base", base);
        run("img create -f qcow2 -b base -F raw -o data_file=@data @top");
        assertEquals(overlay, mode("top"));
        assertEquals(overlay, mode("data"));

        setMode("top", "rw-r--r--");
        run("img create --force -f qcow2 -b base -F raw @top");
        assertEquals("rw-r--r--", mode("top"));
        run("img create -f qcow2 -b top -F qcow2 @next");
        assertFalse(mode("next").charAt(6) == 'r' && base.charAt(6) != 'r', "it is more public than its lowest base");
    }

    private static void writeAt(Path file, long offset) throws IOException {
        try (RandomAccessFile open = new RandomAccessFile(file.toFile(), "rw")) {
            open.seek(offset);
            open.write(7);
        }
    }

    private String mode(String file) throws IOException {
        return PosixFilePermissions.toString(Files.getPosixFilePermissions(directory.resolve(file)));
    }

    private void setMode(String file, String mode) throws IOException {
        Files.setPosixFilePermissions(directory.resolve(file), PosixFilePermissions.fromString(mode));
    }
}
