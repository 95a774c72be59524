package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks that `lockstep img` leaves the files of a backing chain readable.
class ChainFilesTest {
    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @BeforeEach
    void writeData() throws IOException {
        Files.write(directory.resolve("data"), BlockDeviceContract.randomBytes(new Random(Seeds.get()), 1 << 20));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "create -f qcow2 -b top -F qcow2 @base",
                "create -f qcow2 -b top -F qcow2 @./top",
                "create -f qcow2 -b top -F qcow2 @link",
                "create -f qed -u -b top -F qcow2 @base 1M",
                "create -f qcow2 -b top -F qcow2 -o data_file=@base @new",
                "create -f overlay -b top -F qcow2 -o data_file=link @new",
                "create -f qcow2 -b @top -F qcow2 quorum:1/2:@new:@base",
                "convert -O qcow2 -B top -F qcow2 @data @base",
                "convert -U @top @base",
                "dd -U if=@top of=@link"
            })
    void a_new_image_overwrites_no_file_of_its_chain_or_its_source(String command) throws IOException {
        succeed("convert @data @base", "create -f qcow2 -b base -F raw @top");
        Files.createLink(directory.resolve("link"), directory.resolve("base"));
        assertEquals(1, img(command));
        succeed("compare @data @top");
    }

    @ParameterizedTest
    @CsvSource({"overlay, cluster_size=64k", "vmdk, subformat=twoGbMaxExtentSparse"})
    void a_renamed_backing_image_keeps_the_data_files_with_its_old_name(String format, String options)
            throws IOException {
        String create = "create -f %s -o %s ".formatted(format, options);
        succeed(
                "create -f vmdk @base 1M",
                create + "-b base -F vmdk @disk",
                "convert -n -O " + format + " @data @disk");
        Files.move(directory.resolve("disk"), directory.resolve("monday"));
        assertEquals(1, img(create + "-b monday -F " + format + " @disk"));
        Files.move(directory.resolve("base"), directory.resolve("away"));
        assertEquals(1, img(create + "-u -b monday -F " + format + " @disk 1M"));
        Files.move(directory.resolve("away"), directory.resolve("base"));
        succeed("compare -F " + format + " @data @monday");
    }

    @Test
    void the_chain_of_an_encrypted_backing_image_is_protected_without_its_key() {
        succeed(
                "convert @data @base",
                "create -f qcow2 --object secret,id=s,data=x -b base -F raw"
                        + " -o encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=1 @top");
        assertEquals(1, img("create -f qcow2 -u -b top -F qcow2 @base 1M"));
        succeed("create -f qcow2 -u -b top -F qcow2 @new 1M", "compare @data @base");
    }

    @ParameterizedTest
    @ValueSource(strings = {"vmdk", "qcow"})
    void an_image_that_cannot_be_emptied_stays_valid_after_its_commit(String format) {
        createChain(format);
        succeed("commit @top", "compare @data @base", "compare @data @top");
    }

    @Test
    void a_commit_invalidates_the_other_children_of_a_vmdk() {
        createChain("vmdk");
        succeed("create -f vmdk -b base -F vmdk @other", "commit @top");
        assertNotEquals(0, img("convert @other @copy"));
    }

    @Test
    void a_relative_data_file_is_created_where_the_image_opens_it() throws IOException {
        Path working = Path.of("").toAbsolutePath();
        // The image is deeper than the working directory, so the name means another file beside it.
        Path image =
                Files.createDirectories(Path.of(directory + working.toString())).resolve("image");
        String convert = "convert -O qcow2 -o data_file=" + working.relativize(directory);
        succeed(convert + "/external @data " + image, "compare @data " + image);
        assertEquals(1, img(convert + "/data -U @data " + image));
    }

    @ParameterizedTest
    @CsvSource({"luks, '', ''", "qcow2, 'encrypt.format=luks,', encrypt."})
    void a_commit_passes_a_key_to_the_recorded_backing_image(String format, String options, String prefix) {
        String secret = " --object secret,id=s,data=x ";
        String key = prefix + "key-secret=s";
        String top = "driver=qcow2,file.filename=@top,backing." + key;
        succeed(
                "create" + secret + "-f %s -o %s%s,%siter-time=1 @base 1M".formatted(format, options, key, prefix),
                "convert -O qcow2 @data @top",
                "rebase -u -b base -F " + format + " @top",
                "commit" + secret + "--image-opts " + top,
                "convert" + secret + "--image-opts driver=%s,file.filename=@base,%s @copy".formatted(format, key),
                "compare @data @copy");
    }

    private void createChain(String format) {
        succeed(
                "create -f %s @base 1M".formatted(format),
                "create -f %1$s -b base -F %1$s @top".formatted(format),
                "convert -n -O %s @data @top".formatted(format));
    }

    private void succeed(String... commands) {
        for (String command : commands) {
            assertEquals(0, img(command), command);
        }
    }

    /// Runs a command, in which `@` stands for the directory.
    private int img(String command) {
        return Main.commandLine("img").execute(("img " + command.replace("@", directory + "/")).split(" ", -1));
    }
}
