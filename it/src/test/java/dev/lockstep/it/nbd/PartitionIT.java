package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Serves the partitions of tables that sfdisk and sgdisk have written.
@NeedsPeers
class PartitionIT {
    private static final int MIB = 1 << 20;
    private static final String MBR = "printf ',1M\\n,,E\\n,1M\\n,2M\\n,1M\\n' | sfdisk -q $disk";
    private static final String GPT = "sgdisk -n 1::+1M -n 2::+2M -n 128::+3M $disk";
    private static final Pattern DUMPED = Pattern.compile("(\\d+) : start= *(\\d+), size= *(\\d+), type=(?!5\\b)");

    @TempDir
    private Path directory;

    private Path disk;

    @BeforeEach
    void createDisk() throws IOException {
        disk = Files.write(directory.resolve("disk.raw"), new byte[16 * MIB]);
    }

    private String shell(String script) {
        return Peer.run("bash", "-ec", "PATH=$PATH:/usr/sbin; cd %s; disk=disk.raw; %s".formatted(directory, script))
                .expectSuccess()
                .output();
    }

    private String[] words(String command) {
        return command.replace("@", directory + "/").split(" ", -1);
    }

    private Lockstep serve(String options) {
        return Lockstep.start(words("nbd -t -e 0 -k @nbd.sock " + options));
    }

    /// Fills each partition of sfdisk's dump with its number, and checks that no other byte has changed.
    private void assertServes(String dump, int sectorBytes, String options, int count) throws IOException {
        byte[] expected = Files.readAllBytes(disk);
        List<MatchResult> partitions = DUMPED.matcher(dump).results().toList();
        assertEquals(count, partitions.size(), dump);
        for (MatchResult partition : partitions) {
            int number = Integer.parseInt(partition.group(1));
            int offset = Integer.parseInt(partition.group(2)) * sectorBytes;
            int size = Integer.parseInt(partition.group(3)) * sectorBytes;
            try (Lockstep server = serve(options + "-f raw --partition %d @disk.raw".formatted(number))) {
                assertEquals(size + "\n", shell("nbdinfo --size '%s'".formatted(server.uri())));
                Guest.run(server.uri(), "write -P %d 0 %d".formatted(number, size));
            }
            Arrays.fill(expected, offset, offset + size, (byte) number);
        }
        assertArrayEquals(expected, Files.readAllBytes(disk));
    }

    @Test
    void primary_and_logical_partitions_are_where_sfdisk_has_put_them() throws IOException {
        assertServes(shell(MBR + "; sfdisk -d $disk"), 512, "", 4);
    }

    @Test
    void gpt_partitions_are_where_sgdisk_has_put_them() throws IOException {
        assertServes(shell(GPT + "; sfdisk -d $disk"), 512, "", 3);
    }

    @NeedsRoot
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_gpt_shows_its_sector_size_and_an_mbr_needs_the_option(boolean isGpt) throws IOException {
        String dump = shell("disk=$(losetup -b 4096 -f --show $disk); trap 'losetup -d $disk' EXIT; %s; sfdisk -d $disk"
                .formatted(isGpt ? GPT : MBR));
        assertServes(dump, 4096, isGpt ? "" : "--sector-size 4k ", isGpt ? 3 : 4);
        assertRejected("-P 1 --sector-size 512", "Check the sector size");
        if (!isGpt) {
            assertRejected("-P 1", "--sector-size 4096");
        }
    }

    /// The device's sector size still applies below an overlay, but not to an image that the device stores.
    @NeedsRoot
    @Test
    void a_device_has_its_own_sector_size_and_its_header_needs_the_format() {
        String device = shell("losetup -b 4096 -f --show $disk").strip();
        try {
            shell("printf ',1M\\n,2M\\n' | sfdisk -q --no-reread --no-tell-kernel " + device);
            Tool.succeed(words("img create -f qcow2 -F raw -b %s @top.qcow2".formatted(device)));
            for (String image : List.of(device, "@top.qcow2")) {
                try (Lockstep server = serve("-r -P 2 " + image)) {
                    assertEquals(2 * MIB + "\n", shell("nbdinfo --size '%s'".formatted(server.uri())));
                }
            }

            shell("disk=small.raw; truncate -s 8M $disk; echo ,3M | sfdisk -q $disk; qemu-img convert -O qcow2 $disk "
                    + device);
            String error = Tool.run(words("img convert %s @copy.raw".formatted(device)))
                    .expectErrorLine();
            assertTrue(error.contains("which a guest may have written"), error);
            try (Lockstep server = serve("-r -f qcow2 -P 1 " + device)) {
                assertEquals(3 * MIB + "\n", shell("nbdinfo --size '%s'".formatted(server.uri())));
            }
        } finally {
            shell("losetup -d " + device);
        }
    }

    private void assertRejected(String options, String fragment) {
        String error = Lockstep.run(words("nbd -f raw -k @nbd.sock %s @disk.raw".formatted(options)))
                .expectErrorLine();
        assertTrue(error.contains(fragment), error);
    }

    @Test
    void a_missing_number_and_a_damaged_table_list_the_partitions() {
        String list = "The partitions are 1 (offset 1048576, size 1048576), 2 (offset 2097152, size 2097152), 128 (";
        shell(GPT);
        assertRejected("-P 3", "no such partition. " + list);
        shell("dd if=/dev/zero of=$disk seek=1 count=1 conv=notrunc");
        assertRejected("-P 1", list);
        shell("sgdisk -e $disk");
        serve("-f raw -P 1 @disk.raw").close();
    }

    @ParameterizedTest
    @CsvSource({
        "-P 1 -o 512, cannot be used together",
        "-P 1 -B map, -B cannot be used",
        "-P 0, partition",
        "--sector-size 4k, needs -P",
        "-P 1 --sector-size 520, must be one of"
    })
    void an_option_that_cannot_take_effect_is_rejected(String options, String fragment) {
        shell(GPT);
        assertRejected(options, fragment);
    }

    @Test
    void a_partition_of_a_qcow2_image_takes_temporary_writes_and_is_never_replaced() throws IOException {
        shell(GPT + "; qemu-io -f raw -c 'write -P 7 2M 2M' $disk; qemu-img convert -O qcow2 $disk disk.qcow2");
        byte[] before = Files.readAllBytes(directory.resolve("disk.qcow2"));
        try (Lockstep server = serve("-s -P 2 @disk.qcow2")) {
            Guest.run(server.uri(), "write -P 8 0 4k", "read -P 8 0 4k", "read -P 7 4k 2044k");
        }
        String name = "json:{\"driver\":\"raw\",\"partition\":2,\"file\":{\"driver\":\"qcow2\",\"file\":"
                + "{\"driver\":\"file\",\"filename\":\"@disk.qcow2\"}}}";
        Tool.succeed(words("img convert -O raw %s @part.raw".formatted(name)));
        shell("dd if=$disk bs=2M skip=1 count=1 | cmp - part.raw");
        String error =
                Tool.run(words("img create -f raw %s 1M".formatted(name))).errors();
        assertTrue(error.contains("would replace the whole file"), error);
        assertArrayEquals(before, Files.readAllBytes(directory.resolve("disk.qcow2")));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "disk move --monitor unix:@qmp.sock @new.qcow2",
                "disk snapshot --monitor unix:@qmp.sock @new.qcow2",
                "ctl --monitor unix:@qmp.sock blockdev-snapshot-sync device=disk snapshot-file=@new.qcow2"
            })
    void the_same_command_serves_the_current_data_after_a_switch(String change) throws IOException {
        shell(GPT);
        String options = "--monitor unix:@qmp.sock -f raw -P 2 @disk.raw";
        try (Lockstep server = serve(options)) {
            Guest.run(server.uri(), "write -P 1 0 2M");
            Lockstep.succeed(words(change));
            Guest.run(server.uri(), "write -P 2 0 1M", "flush");
        }
        if (change.startsWith("disk move")) {
            Files.delete(disk);
        }
        try (Lockstep server = serve(options)) {
            Guest.run(server.uri(), "read -P 2 0 1M", "read -P 1 1M 1M");
        }
    }

    @Test
    void a_kept_overlay_has_the_partition_as_its_backing_image() throws IOException {
        shell(GPT + "; qemu-io -f raw -c 'write -P 7 2M 2M' $disk; mkdir clients");
        try (Lockstep server = serve("--keep-overlays @clients --identify-by-address -f raw -P 2 @disk.raw")) {
            Guest.run(server.uri(), "write -P 8 0 4k", "read -P 7 4k 2044k");
        }
        try (Stream<Path> overlays = Files.list(directory.resolve("clients"))) {
            String overlay = overlays.findFirst().orElseThrow().toString();
            Tool.succeed("io", "-c", "read -P 8 0 4k", "-c", "read -P 7 4k 2044k", overlay);
        }
    }

    @Test
    void a_further_export_needs_the_server_that_the_error_advises() {
        shell(GPT);
        try (Lockstep server = serve("--monitor unix:@qmp.sock -f raw -P 2 @disk.raw")) {
            String ctl = "ctl --monitor unix:@qmp.sock ";
            Lockstep.succeed(words(ctl + "blockdev-add driver=memory node-name=more size=4096"));
            String[] add = words(ctl + "block-export-add type=nbd id=more node-name=more");
            String error = Lockstep.run(add).expectErrorLine();
            String advice = error.substring(error.lastIndexOf("ctl --monitor"), error.lastIndexOf('`'));
            Lockstep.succeed(words(advice.replace("ADDRESS", "unix:@qmp.sock").replace("SOCKET", "@more")));
            Lockstep.succeed(add);
            assertEquals("4096\n", shell("nbdinfo --size 'nbd+unix:///more?socket=more'"));
            Guest.run(server.uri(), "read 0 2M");
        }
    }
}
