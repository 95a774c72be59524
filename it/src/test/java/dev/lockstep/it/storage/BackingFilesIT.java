package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Names in images lead only where they may, and a base is not written under its overlays.
class BackingFilesIT {
    @TempDir
    Path directory;

    @BeforeEach
    void createBase() throws IOException {
        for (String name : List.of("bases", "guests", "elsewhere")) {
            Files.createDirectory(directory.resolve(name));
        }
        succeed("img create @bases/base.raw 1M");
        succeed("io -f raw -c write_-P_1_0_64k @bases/base.raw");
    }

    @Test
    void a_strangers_image_reaches_nothing_outside_its_directory() throws IOException {
        Files.createSymbolicLink(directory.resolve("guests/link"), directory.resolve("bases/base.raw"));
        succeed("img create @guests/own.raw 1M");
        String file = "{'driver':'file','filename':'@guests/own.raw'}";
        for (String name : List.of(
                "@bases/base.raw",
                "../bases/base.raw",
                "link",
                "file:@bases/base.raw",
                "/proc/self/root@bases/base.raw",
                "/dev/null",
                "quorum:1/2:@guests/own.raw:@bases/base.raw",
                "nbd+unix:///?socket=@guests/socket",
                "json:{'driver':'raw','file':{'driver':'file','filename':'@bases/base.raw'}}",
                "json:{'driver':'raw','file':'node0'}",
                "json:{'driver':'blklogwrites','file':%s,'log':%1$s}".formatted(file))) {
            download("image", name);
            fails("--allow-path", "img convert @guests/image @out");
            fails("--allow-path", "img info --backing-chain @guests/image");
            succeed("img info @guests/image");
        }
        download("image", "json:{'driver':'raw','offset':512,'file':%s}".formatted(file));
        succeed("img map @guests/image");
    }

    @Test
    void the_operator_permits_a_name_once_or_permanently() throws IOException {
        download("image", "@bases/base.raw");
        succeed("img compare --allow-path @bases @guests/image @bases/base.raw");
        succeed("img map json:{'file':{'filename':'@guests/image'},'backing':{'file':{'filename':'@bases/base.raw'}}}");
        fails("img accept", "img map @guests/image");

        succeed("img accept @guests/image");

        succeed("img commit @guests/image");
        download("second", "@bases/base.raw");
        fails("img accept", "img map @guests/second");
    }

    @Test
    void a_public_backing_file_is_read_but_not_written() throws IOException {
        for (String name : List.of("", "bases", "bases/base.raw")) {
            Files.setPosixFilePermissions(directory.resolve(name), PosixFilePermissions.fromString("rwxr-xr-x"));
        }
        download("image", "@bases/base.raw");
        succeed("img compare @guests/image @bases/base.raw");
        fails("--allow-path", "img commit @guests/image");
        succeed("img commit -b @bases/base.raw @guests/image");
    }

    @Test
    void data_files_and_extents_are_confined_too() throws IOException {
        succeed("img create -f qcow2 -o data_file=@bases/data @guests/qcow2 1M");
        succeed("img create -f overlay -o data_file=@bases/blocks -b ../bases/base.raw -F raw @guests/map");
        Files.writeString(directory.resolve("guests/vmdk"), """
            # Disk DescriptorFile
            version=1
            CID=1
            parentCID=ffffffff
            createType="monolithicFlat"
            RW 2048 FLAT "../bases/base.raw" 0
            """);
        for (String image : List.of("qcow2", "map")) {
            succeed("img map @guests/" + image);
            Files.copy(directory.resolve("guests/" + image), directory.resolve("elsewhere/" + image));
            fails("--allow-path", "img map @elsewhere/" + image);
        }
        fails("--allow-path", "img map @guests/vmdk");
        assertTrue(succeed("img info @guests/vmdk").contains("../bases/base.raw"));
        succeed("img accept @guests/vmdk");
        succeed("img compare @guests/vmdk @bases/base.raw");
    }

    @Test
    void own_chains_survive_moves_and_copies() throws IOException {
        succeed("img create -f qcow2 -b @bases/base.raw -F raw @guests/created");
        succeed("img convert -O qcow2 -B @bases/base.raw -F raw @guests/created @guests/converted");
        succeed("img create -f qcow2 @guests/rebased 1M");
        succeed("img rebase -u -b ../bases/base.raw -F raw @guests/rebased");
        succeed("img create -f qed -b @bases/base.raw -F raw @guests/qed");
        Files.move(directory.resolve("guests/qed"), directory.resolve("elsewhere/qed"));
        for (String image : List.of("created", "converted", "rebased")) {
            Files.copy(directory.resolve("guests/" + image), directory.resolve("elsewhere/" + image));
        }
        for (String image : List.of("created", "converted", "rebased", "qed")) {
            succeed("img compare @bases/base.raw @elsewhere/" + image);
        }
    }

    @Test
    void a_base_is_not_written_while_another_overlay_names_it() throws IOException {
        for (String guest : List.of("one", "two")) {
            succeed("img create -f qcow2 -b ../bases/base.raw -F raw @guests/" + guest);
        }
        succeed("img create @blank.raw 1M");
        Files.move(directory.resolve("guests/two"), directory.resolve("guests/renamed"));
        for (String command : List.of(
                "img commit @guests/one",
                "io -f raw -c write_0_512 @bases/base.raw",
                "img resize -f raw --shrink @bases/base.raw 512",
                "img convert -n @blank.raw @bases/base.raw",
                "img create --force @bases/base.raw 1M",
                "copy @blank.raw @bases/base.raw")) {
            fails("guests/renamed", command);
        }
        succeed("io -f raw -c read_-P_1_0_64k @bases/base.raw");
        succeed("io -s -f raw -c write_0_512 @bases/base.raw");
        succeed("io -r -c read_-P_1_0_64k @guests/renamed");

        succeed("img rebase -b  @guests/renamed");
        succeed("img commit @guests/one");
        succeed("io -f raw -c write_0_512 @bases/base.raw");

        succeed("io -c write_0_512 @guests/one");
        fails("img release", "io -f raw -c write_0_512 @bases/base.raw");
        succeed("img release @bases/base.raw");
        succeed("io -f raw -c write_0_512 @bases/base.raw");
    }

    /// Makes an image in `guests` that has a backing file's name, and of which Lockstep has no record.
    private void download(String image, String backing) throws IOException {
        byte[] name = expand(backing).getBytes(StandardCharsets.UTF_8);
        Path file = directory.resolve("guests/" + image);
        Files.deleteIfExists(file);
        succeed("img create -f qcow2 %s 1M".formatted(file));
        ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(file));
        bytes.putLong(8, 1024).putInt(16, name.length).put(1024, name);
        Files.write(file, bytes.array());
    }

    private String expand(String word) {
        return word.replace("@", directory + "/").replace('\'', '"');
    }

    /// Splits a command at its spaces. In a command of `io`, an underscore stands for a space.
    private String[] words(String command) {
        return List.of(command.split(" ", -1)).stream()
                .map(it -> it.matches("(read|write)_.*") ? it.replace('_', ' ') : expand(it))
                .toArray(String[]::new);
    }

    private String succeed(String command) {
        return Tool.succeed(words(command));
    }

    private void fails(String remedy, String command) {
        var result = Tool.run(words(command));
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains(remedy), result::toString);
    }
}
