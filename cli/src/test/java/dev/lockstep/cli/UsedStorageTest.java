package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.open.Formats;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that new and grown images show nothing of what their storage held before.
@Isolated
class UsedStorageTest {

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    /// Ends with data in the middle of a cluster.
    private final byte[] source = new byte[(3 << 20) + 4096];

    @BeforeEach
    void createSource() throws IOException {
        source[5000] = 1;
        source[source.length - 1] = 2;
        Files.write(directory.resolve("source"), source);
    }

    /// QED, qcow, VMDK and `overlay` need files that can grow. A new LUKS volume reads as noise.
    static Stream<String> images() {
        return Stream.of(
                        Formats.names().stream().filter(name -> !name.matches("qed|qcow|vmdk|overlay|luks")),
                        Stream.of("raw", "vdi -o static=on", "vpc -o force_size=on", "vhdx -o subformat=fixed"),
                        Stream.of("compat=v2", "compat=v3", "extended_l2=on")
                                .flatMap(option -> Stream.of("metadata", "falloc", "full")
                                        .map(mode -> "qcow2 -o %s,preallocation=%s".formatted(option, mode))))
                .flatMap(group -> group);
    }

    @ParameterizedTest
    @MethodSource("images")
    @NeedsRoot
    void an_image_on_a_used_device_has_only_its_own_data(String image) throws Exception {
        Path volume = Files.write(directory.resolve("volume"), oldData());
        String device =
                Host.run("losetup", "--find", "--show", volume.toString()).strip();
        String format = image.split(" ", 2)[0];
        try {
            img("convert --force -f raw -O %s @source %s".formatted(image, device));
            assertBeginsWith(source, "-f %s %s".formatted(format, device));
            if (format.equals("qcow2")) {
                img("resize -q -f qcow2 --preallocation=metadata %s 5M".formatted(device));
                assertBeginsWith(Arrays.copyOf(source, 5 << 20), "-f qcow2 " + device);
                Host.run("qemu-img", "compare", directory + "/source", device);
            }
            Files.write(Path.of(device), oldData(), StandardOpenOption.WRITE);
            new CommandRunner(directory).expect(1, "contains data", "img create -f %s %s 4M".formatted(image, device));
            img("create -q --force -f %s %s 4M".formatted(image, device));
            int bytes = format.equals("raw") ? oldData().length : 4 << 20;
            assertBeginsWith(new byte[bytes], "-f %s %s".formatted(format, device));
        } finally {
            Host.run("losetup", "--detach", device);
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "compat=v2",
                "compat=v3",
                "extended_l2=on",
                "data_file=@data",
                "data_file=@data,data_file_raw=on",
                "data_file=@data,data_file_raw=on,extended_l2=on"
            })
    @Slow
    void preallocation_does_not_change_the_contents(String options) throws IOException {
        String image = "-f qcow2 @image";
        for (String mode : new String[] {"off", "metadata", "falloc", "full"}) {
            Files.write(directory.resolve("data"), oldData());
            img("convert --in-place -f raw -O qcow2 -o %s,preallocation=%s @source @image".formatted(options, mode));
            assertBeginsWith(source, image);

            img("resize -q --preallocation=%s %s 5M".formatted(mode, image));
            assertBeginsWith(Arrays.copyOf(source, 5 << 20), image);
        }
    }

    @Test
    @NeedsRoot
    void an_overlay_uses_only_its_own_device_and_leaves_it_as_a_raw_image() throws Exception {
        CommandRunner cli = new CommandRunner(directory);
        try (Closer devices = new Closer()) {
            Path first = attach(devices, "first", oldData());
            Path link = Files.createSymbolicLink(directory.resolve("lv"), first);
            img("convert -f raw -O qcow2 @source @template");
            String create = "img create -q --force -f overlay -b template -F qcow2 -o data_file=lv @map";
            cli.expect(0, "", create);
            cli.expect(1, "cannot grow", create + " 25M");
            cli.expect(1, "no such device", "copy @source " + first + "-mistyped");
            cli.expect(1, "no such device", create.replace("=lv", "=" + first + "-mistyped"));
            try (var _ = ExclusiveDevices.open(FileOptions.of(first).with(FileOptions.Locking.OFF))) {
                cli.expect(1, "mounted", create);
                cli.expect(1, "mounted", "io -c flush @map");
            }
            assertBeginsWith(source, "@map");
            img("rebase --backing= @map");
            assertBeginsWith(Arrays.copyOf(source, oldData().length), "-f raw @lv");

            Files.delete(link);
            Files.createSymbolicLink(link, attach(devices, "second", Files.readAllBytes(first)));
            cli.expect(1, "is not the device", "img check @map");
            String advice = cli.expect(1, "is not the device", "io -c flush @map");
            assertBeginsWith(source, "--image-opts driver=overlay,file.filename=@map,data-file.filename=" + first);
            cli.expect(0, "", advice.replaceFirst("(?s).*run: lockstep ", "").strip());
            assertBeginsWith(source, "@map");
        }
    }

    private Path attach(Closer devices, String name, byte[] contents) throws Exception {
        Path file = Files.write(directory.resolve(name), contents);
        String device = Host.run("losetup", "--find", "--show", file.toString()).strip();
        devices.add(() -> Host.run("losetup", "--detach", device));
        return Path.of(device);
    }

    private static byte[] oldData() {
        byte[] bytes = new byte[24 << 20];
        Arrays.fill(bytes, (byte) 0x55);
        return bytes;
    }

    private void assertBeginsWith(byte[] expected, String image) throws IOException {
        img("convert --force -O raw %s @result".formatted(image));
        byte[] found = Files.readAllBytes(directory.resolve("result"));
        assertEquals(-1, Arrays.mismatch(expected, 0, expected.length, found, 0, expected.length));
    }

    private void img(String line) {
        assertEquals(
                0, Main.execute(("img " + line).replace("@", directory + "/").split(" ")), line);
    }
}
