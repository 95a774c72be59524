package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what `img convert`, `img dd` and `copy` overwrite, and what they leave after a failure.
@Isolated
class CopyTargetsTest {
    private static final int BYTES = 128 << 10;
    private static final String FAILING_SOURCE =
            "--image-opts driver=raw,file.driver=blkdebug,file.inject-error.0.event=none,file.inject-error.0.iotype=read,file.image.filename=@source";
    private static final String SECRET = "--object secret,id=s,data=password";

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private CommandRunner runner;
    private Path target;
    private final byte[] source = new byte[BYTES];
    private final byte[] old = new byte[BYTES];

    @BeforeEach
    void createSource() throws IOException {
        runner = new CommandRunner(directory);
        target = directory.resolve("target");
        new Random(1).nextBytes(source);
        new Random(2).nextBytes(old);
        Files.write(directory.resolve("source"), source);
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "img convert -f raw @source @target",
                "img convert -n -f raw @source @target",
                "img dd -f raw if=@source of=@target",
                "copy @source @target"
            })
    void only_a_target_with_other_data_needs_force(String command) throws IOException {
        Files.write(target, old);
        runner.expect(1, "contains data. Choose another target, or pass --force", command);
        assertArrayEquals(old, Files.readAllBytes(target));
        runner.expect(0, "", command + " --force");
        assertArrayEquals(source, Files.readAllBytes(target));

        byte[] halfCopy = Arrays.copyOf(Arrays.copyOf(source, BYTES / 2), BYTES);
        for (byte[] content : List.of(new byte[BYTES], halfCopy)) {
            Files.write(target, content);
            runner.expect(0, "", command);
            assertArrayEquals(source, Files.readAllBytes(target));
        }
        assertEquals(List.of("source", "target"), names());
    }

    @ParameterizedTest
    @ValueSource(strings = {"img convert -f raw @source", "copy @source"})
    void a_quorum_with_data_needs_force(String command) throws IOException {
        Files.write(target, old);
        runner.expect(1, "pass --force", command + " quorum:2/2:@new:@target");
        assertEquals(List.of("source", "target"), names());
        runner.expect(0, "", command + " --force quorum:2/2:@new:@target");
        assertArrayEquals(source, Files.readAllBytes(target));
    }

    @ParameterizedTest
    @ValueSource(strings = {"img convert -f raw @source @new", "img dd -f raw if=@source of=@new", "copy @source @new"})
    void a_new_file_has_the_mode_of_its_source(String command) throws IOException {
        setMode(directory.resolve("source"), "rw-r-----");
        runner.expect(0, "", command);
        assertEquals("rw-r-----", mode(directory.resolve("new")));
    }

    @Test
    void data_that_the_copy_does_not_overwrite_needs_no_force() throws IOException {
        Files.write(target, new byte[BYTES]);
        Files.write(target, old, StandardOpenOption.APPEND);
        runner.expect(0, "", "img convert -n -f raw @source @target");

        Files.write(directory.resolve("base"), old);
        runner.expect(0, "", "img create -f qcow2 -b base -F raw @overlay");
        runner.expect(0, "", "img convert -n -f raw -O qcow2 @source @overlay");
    }

    @Test
    void a_failed_copy_leaves_the_old_file_and_no_new_one() throws IOException {
        Files.write(target, old);
        runner.expect(0, "", "img bitmap -f raw --add @target changes");
        runner.expect(1, "@target is unchanged", "img convert --force %s @target".formatted(FAILING_SOURCE));
        runner.expect(1, "", "img convert -O vmdk -o subformat=monolithicFlat %s @new".formatted(FAILING_SOURCE));
        assertArrayEquals(old, Files.readAllBytes(target));
        assertEquals(List.of("source", "target", "target.bitmaps"), names());

        runner.expect(0, "", "img convert --force -f raw @source @target");
        assertEquals(List.of("source", "target"), names());
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "vmdk", "vmdk -o subformat=monolithicFlat", "qcow2 -B source -F raw"})
    void a_replacement_keeps_the_mode_and_a_symbolic_link(String format) throws IOException {
        setMode(Files.write(target, old), "rw-rw----");
        Path link = Files.createSymbolicLink(directory.resolve("link"), target);
        Path yesterday = Files.createLink(directory.resolve("yesterday"), target);
        Files.write(directory.resolve(".target.partial"), old);

        runner.expect(0, "", "img convert --force -f raw -O %s @source @link".formatted(format));

        runner.expect(0, "identical", "img compare -f raw -F %s @source @link".formatted(format.split(" ", 2)[0]));
        assertTrue(Files.isSymbolicLink(link));
        assertEquals("rw-rw----", mode(target));
        assertArrayEquals(old, Files.readAllBytes(yesterday));
        assertFalse(names().contains(".target.partial"));
    }

    @Test
    void a_new_overlay_protects_its_base_also_in_a_copied_directory() throws IOException {
        runner.expect(0, "", "img convert -f raw -O qcow2 -B source -F raw @source @target");
        Path copy = Files.createDirectory(directory.resolve("copy"));
        for (String name : List.of("source", "source.overlays", "target")) {
            Files.copy(directory.resolve(name), copy.resolve(name));
        }
        runner.expect(1, "backing file of @target,", "img resize -f raw @source +1M");
        runner.expect(1, "backing file of @copy/target,", "img resize -f raw @copy/source +1M");
    }

    @Test
    void a_file_in_use_is_not_replaced() throws IOException {
        try (FileDevice _ = FileDevice.open(FileOptions.of(Files.write(target, old)))) {
            runner.expect(1, "another program has this image open", "copy --force @source @target");
        }
        assertArrayEquals(old, Files.readAllBytes(target));
    }

    @Test
    void an_image_of_several_files_is_overwritten_only_in_place() throws IOException {
        String command = "img convert -f raw -O vmdk -o subformat=monolithicFlat @source @target.vmdk";
        runner.expect(0, "", command);
        runner.expect(1, "pass --in-place", command + " --force");
        runner.expect(0, "", command + " --in-place");
        assertEquals(List.of("source", "target-flat.vmdk", "target.vmdk"), names());
    }

    @Test
    void an_encrypted_disk_is_stored_as_plain_text_only_on_request() throws IOException {
        String luks = "driver=luks,key-secret=s,file.filename=@luks";
        runner.expect(0, "", "img create -f luks %s -o key-secret=s,iter-time=1 @luks 128k".formatted(SECRET));
        String fill = "img convert %s -n -f raw @%%s --target-image-opts %s".formatted(SECRET, luks);
        runner.expect(0, "", fill.formatted("source"));
        runner.expect(0, "", fill.formatted("source"));
        Files.write(directory.resolve("other"), old);
        runner.expect(1, "contains data", fill.formatted("other"));

        String convert = "img convert %s --image-opts %s".formatted(SECRET, luks);
        String dd = "img dd %s --image-opts if=%s of=@target".formatted(SECRET, luks);
        runner.expect(1, "--decrypt", convert + " @target");
        runner.expect(1, "--decrypt", dd);
        assertFalse(Files.exists(target));
        Files.write(target, new byte[BYTES]);
        runner.expect(1, "--decrypt", convert + " -n @target");

        runner.expect(
                0, "", convert + " -O qcow2 -o encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=1 @new");
        runner.expect(0, "", convert + " --decrypt @target");
        assertArrayEquals(source, Files.readAllBytes(target));
    }

    private List<String> names() throws IOException {
        try (Stream<Path> files = Files.list(directory)) {
            return files.map(it -> it.getFileName().toString()).sorted().toList();
        }
    }

    private static void setMode(Path file, String mode) throws IOException {
        Files.setPosixFilePermissions(file, PosixFilePermissions.fromString(mode));
    }

    private static String mode(Path file) throws IOException {
        return PosixFilePermissions.toString(Files.getPosixFilePermissions(file));
    }
}
