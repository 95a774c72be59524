package dev.lockstep.cli;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks that `lockstep img` leaves the files of a backing chain readable.
class ChainFilesTest extends ImgFixture {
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
                "rebase -U -b top -F qcow2 @top",
                "convert -U @top @base",
                "convert -U -n -O raw @top @link",
                "dd -U if=@top of=@link"
            })
    void a_new_image_overwrites_no_file_of_its_chain_or_its_source(String command) throws IOException {
        succeed("convert @data @base", "create -f qcow2 -b base -F raw @top");
        Files.createLink(directory.resolve("link"), directory.resolve("base"));
        assertEquals(1, img(command));
        succeed("compare @data @top");
    }

    @Test
    void amend_does_not_shrink_a_disk_to_the_size_that_was_to_be_added() {
        succeed("convert -O qcow2 @data @base");
        assertEquals(1, img("amend -o size=+64k @base"));
        succeed("compare @data @base");
    }

    @Test
    void an_existing_target_may_share_a_backing_file_with_the_source_but_not_be_the_source() {
        succeed("convert -O qcow2 @data @base");
        assertEquals(1, img("convert -U -n -O raw @base @./base"));
        succeed("create -f qcow2 -b base -F qcow2 @top", "convert -U -n -O qcow2 @base @top", "compare @data @top");
    }

    @ParameterizedTest
    @CsvSource({"overlay, cluster_size=64k", "vmdk, subformat=twoGbMaxExtentSparse"})
    void a_renamed_backing_image_keeps_the_data_files_with_its_old_name(String format, String options)
            throws IOException {
        String create = "create --force -f %s -o %s ".formatted(format, options);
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

    @ParameterizedTest
    @CsvSource({
        "qcow2, base",
        "qcow2 -o data_file=@external, external",
        "qed, base",
        "vdi, base",
        "vpc -o force_size=on, base",
        "vhdx -o block_size=1M, base",
        "vmdk, base",
        "parallels, base"
    })
    void the_missing_end_of_a_file_is_not_copied_as_zeroes(String options, String cut) throws IOException {
        String format = options.split(" ", -1)[0];
        succeed("convert -O " + options + " @data @base", "check @base");
        succeed("create -f qcow2 -b base -F " + format + " @top");
        byte[] data = Files.readAllBytes(directory.resolve("data"));
        String last = new String(data, data.length - 4096, 4096, ISO_8859_1);
        String stored = Files.readString(directory.resolve(cut), ISO_8859_1);
        Files.writeString(directory.resolve(cut), stored.substring(0, stored.indexOf(last)), ISO_8859_1);
        assertEquals(2, img("check @base"));
        for (String command : List.of("convert @top @copy", "dd if=@top of=@copy", "rebase -b  @top", "commit @top")) {
            assertEquals(1, img(command), command);
        }
        assertEquals(1, io("read 1020k 4k", "top"));
        assertEquals(1, io("write 1020k 512", "base"));
        succeed("dd count=1 if=@top of=@copy", "convert --salvage @top @copy");
        Arrays.fill(data, data.length - 4096, data.length, (byte) 0);
        assertArrayEquals(data, Files.readAllBytes(directory.resolve("copy")));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(
            strings = {
                "qcow2",
                "qcow2 -o cluster_size=512,refcount_bits=64",
                "qcow2 -o extended_l2=on",
                "qcow2 -o preallocation=metadata",
                "qed",
                "qcow",
                "vdi",
                "vpc -o force_size=on",
                "vhdx -o block_size=1M",
                "vmdk",
                "parallels"
            })
    void a_write_never_turns_the_missing_end_of_a_file_into_data(String options) throws IOException {
        byte[] data = Files.readAllBytes(directory.resolve("data"));
        Files.write(directory.resolve("data"), Arrays.copyOf(data, 4 << 20));
        succeed("convert -O " + options + " @data @base");
        byte[] file = Files.readAllBytes(directory.resolve("base"));
        String stored = new String(file, ISO_8859_1);
        int first = stored.indexOf(new String(data, 0, 512, ISO_8859_1));
        int last = stored.indexOf(new String(data, data.length - 512, 512, ISO_8859_1));
        // The third length keeps only the first word of a qcow2 L2 table.
        for (int length : List.of(last, last + 512 - (128 << 10), Math.max(first - 65528, 1024), first)) {
            Files.write(directory.resolve("base"), Arrays.copyOf(file, length));
            int _ = io("write 3M 1M", "base");
            assertEquals(1, img("convert @base @copy"), "cut at " + length);
        }
    }

    /// The zeroes that follow the end of the file are a valid continuation of most deflate streams.
    @NeedsPeers
    @ParameterizedTest
    @CsvSource({"qcow2, true", "qcow2, false", "qcow, true", "vmdk -o subformat=streamOptimized, true"})
    void compressed_data_that_is_cut_off_is_never_read(String options, boolean isText) throws Exception {
        byte[] data = new byte[64 << 10];
        Random random = new Random(1);
        for (int at = isText ? 0 : data.length / 4; at < data.length; at++) {
            data[at] = (byte) (isText ? 'a' + Integer.numberOfTrailingZeros(random.nextInt()) : random.nextInt());
        }
        Files.write(directory.resolve("data"), Arrays.copyOf(data, 1 << 20));
        if (options.equals("qcow")) {
            succeed("create -f qcow @base 1M");
            Host.run("qemu-io", "-c", "write -c -s %s/data 0 4k".formatted(directory), directory + "/base");
        } else {
            succeed("convert -c -O " + options + " @data @base");
        }
        succeed("check @base");
        byte[] file = Files.readAllBytes(directory.resolve("base"));
        int end = file.length;
        while (file[end - 1] == 0) {
            end--;
        }
        if (isText) {
            Files.write(directory.resolve("base"), Arrays.copyOf(file, (end - 1) / 512 * 512 + 1));
            assertEquals(1, io("read 0 64k", "base"));
        }
        Files.write(directory.resolve("base"), Arrays.copyOf(file, (end - 1) / 512 * 512));
        assertEquals(2, img("check @base"));
        assertEquals(1, io("write 512k 64k", "base"));
        assertEquals(1, io("read 0 64k", "base"));
    }

    @Test
    void a_write_never_turns_the_missing_end_of_a_large_disk_into_zeroes() throws IOException {
        succeed("create -f qcow2 @base 64G");
        assertEquals(0, io("write 63G 64k", "base"));
        byte[] file = Files.readAllBytes(directory.resolve("base"));
        int last = new String(file, ISO_8859_1).lastIndexOf("\u00cd".repeat(512));
        Files.write(directory.resolve("base"), Arrays.copyOf(file, last));
        assertEquals(1, io("write 0 64k", "base"));
        assertEquals(1, io("read 63G 64k", "base"));
    }

    @Test
    void a_write_never_turns_the_missing_end_of_a_snapshot_into_zeroes() throws IOException {
        succeed("create -f qcow2 @base 4M");
        assertEquals(0, io("write 0 2M", "base"));
        // The snapshot's tables then lie before the data that only it refers to.
        assertEquals(0, io("discard 0 1M", "base"));
        succeed("snapshot -c first @base");
        assertEquals(0, io("discard 1M 1M", "base"));
        byte[] file = Files.readAllBytes(directory.resolve("base"));
        int last = new String(file, ISO_8859_1).lastIndexOf("\u00cd".repeat(512));
        Files.write(directory.resolve("base"), Arrays.copyOf(file, last));
        succeed("convert @base @copy");
        assertEquals(1, io("write 3M 1M", "base"));
        assertEquals(1, img("convert -l first @base @copy"));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "--image-opts driver=qcow2,file.filename=@top",
                "json:{\"driver\":\"qcow2\",\"file\":{\"driver\":\"file\",\"filename\":\"@top\"}}"
            })
    void a_rebase_finds_the_new_backing_file_beside_an_image_that_is_given_by_options(String top) {
        succeed("create -f qcow2 -b data -F raw @top", "create @other 1M", "rebase -b other -F raw " + top);
        succeed("compare @data @top");
    }

    @Test
    void a_rebase_that_names_only_a_format_keeps_the_backing_file() {
        succeed("create -f qcow2 -b data -F raw @top");
        assertEquals(1, img("rebase -u -F raw @top"));
        succeed("compare @data @top");
    }

    /// With lazy refcounts, QEMU can store an L2 entry before the data that extends the file.
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_dirty_image_that_ends_within_a_cluster_is_repaired(boolean byCheck) throws IOException {
        succeed("convert -O qcow2 -o lazy_refcounts=on @data @base");
        byte[] file = Files.readAllBytes(directory.resolve("base"));
        // The last byte of the incompatible features has the dirty bit.
        file[79] |= 1;
        Files.write(directory.resolve("base"), Arrays.copyOf(file, file.length - 4096));
        if (byCheck) {
            succeed("check -r all @base");
        }
        assertEquals(0, io("read -P 0 1020k 4k", "base"));
        assertEquals(0, io("write 1020k 4k", "base"));
        succeed("check @base");
    }

    private int io(String request, String image) {
        return Main.commandLine("io").execute("io", "-c", request, directory + "/" + image);
    }

    @Test
    void an_image_without_its_data_file_fails_the_check() throws IOException {
        succeed("convert -O qcow2 -o data_file=@external @data @base");
        Files.delete(directory.resolve("external"));
        assertEquals(1, img("check @base"));
    }

    @Test
    void a_commit_or_rebase_is_rejected_only_if_it_would_change_an_internal_snapshot() {
        succeed("convert @data @base", "convert @data @twin", "create -f qcow2 -b base -F raw @top");
        succeed("snapshot -c monday @top", "rebase -b twin -F raw @top", "commit @top");
        succeed("create @zeroes 64k", "convert -n -O qcow2 @zeroes @top");
        assertEquals(1, img("rebase -b  @top"));
        assertEquals(1, img("commit @top"));
        succeed("convert -l monday @top @copy", "compare @data @copy", "commit -d @top");
    }

    @ParameterizedTest
    @ValueSource(strings = {"backing_file=base,backing_fmt=raw", "encrypt.format=luks,encrypt.key-secret=s"})
    void creation_options_are_rejected_for_an_existing_target(String options) {
        succeed("convert @data @base", "create -f qcow2 -b base -F raw @top", "create -f qcow2 @copy 1M");
        assertEquals(1, img("convert -n -O qcow2 --object secret,id=s,data=x -o " + options + " @top @copy"));
    }

    @Test
    void an_image_with_a_raw_data_file_gets_no_backing_file() {
        succeed("create -f qcow2 -o data_file=@external,data_file_raw=on @top 1M");
        assertEquals(1, img("rebase -b data -F raw @top"));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {"create --force @data 1M", "convert --force @zeroes @data", "dd --force if=@zeroes of=@data"})
    void a_new_image_does_not_inherit_the_bitmaps_of_the_file_that_it_replaces(String command) {
        succeed("create @zeroes 1M", "bitmap --add @data daily", command);
        assertEquals(1, img("bitmap --enable @data daily"));
    }

    @Test
    void the_chain_of_an_encrypted_backing_image_is_protected_without_its_key() {
        succeed(
                "convert @data @base",
                "create -f qcow2 --object secret,id=s,data=x -b base -F raw"
                        + " -o encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=1 @top");
        assertEquals(1, img("create --force --decrypt -f qcow2 -u -b top -F qcow2 @base 1M"));
        succeed("create --decrypt -f qcow2 -u -b top -F qcow2 @new 1M", "compare @data @base");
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
        succeed("create -f vmdk -b base -F vmdk @other");
        assertEquals(1, img("commit @top"));
        succeed("release @base", "commit @top");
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
                "convert --decrypt" + secret
                        + "--image-opts driver=%s,file.filename=@base,%s @copy".formatted(format, key),
                "compare @data @copy");
    }

    private void createChain(String format) {
        succeed(
                "create -f %s @base 1M".formatted(format),
                "create -f %1$s -b base -F %1$s @top".formatted(format),
                "convert -n -O %s @data @top".formatted(format));
    }
}
