package dev.lockstep.block.open;

import static java.nio.ByteOrder.LITTLE_ENDIAN;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.zip.CRC32C;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests parent IDs, checksums and recorded file names in the image formats of other hypervisors.
class ForeignImagesTest {
    private static final int MIB = 1 << 20;

    @TempDir
    private Path directory;

    private final class Directory implements DiskFormat.Files {
        @Override
        public void make(String name, Writing writing) throws BlockException {
            try {
                Files.write(directory.resolve(name), new byte[0]);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
            look(name, writing);
        }

        @Override
        public void look(String name, Writing reading) throws BlockException {
            use(
                    Options.EMPTY
                            .with("driver", "file")
                            .with("filename", directory.resolve(name).toString()),
                    false,
                    reading);
        }
    }

    private void create(String format, String name, long bytes, Map<String, String> options) throws BlockException {
        DiskFormat driver = Objects.requireNonNull(Formats.find(format));
        Map<String, String> settings = new HashMap<>(options);
        driver.settings().forEach(each -> settings.putIfAbsent(each.name(), Objects.toString(each.initial(), "")));
        new Directory().make(name, file -> driver.create(new NewDisk(file, name, bytes, settings, new Directory())));
    }

    private static void use(Options tree, boolean readOnly, DiskFormat.Files.Writing action) throws BlockException {
        try (Opened opened = Registry.ofCore().open(new Graph(), tree, Inherited.NOTHING.withReadOnly(readOnly))) {
            action.to(new Gate(opened.root().device()));
        }
    }

    private Options image(String name) {
        return ImageName.path(directory.resolve(name).toString());
    }

    private void write(Options image, int value) throws BlockException {
        byte[] data = new byte[4096];
        Arrays.fill(data, (byte) value);
        use(image, false, disk -> disk.write(0, ByteBuffer.wrap(data), WriteFlag.NONE));
    }

    private static int read(Options image, long offset) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(1);
        use(image, true, disk -> disk.read(offset, data));
        return data.get(0);
    }

    private static void assertRejected(String words, Options image, long offset) {
        String message =
                assertThrows(BlockException.class, () -> read(image, offset)).getMessage();
        assertTrue(message.contains(words), message);
    }

    private void edit(String name, Consumer<ByteBuffer> change) throws IOException {
        byte[] bytes = Files.readAllBytes(directory.resolve(name));
        change.accept(ByteBuffer.wrap(bytes));
        Files.write(directory.resolve(name), bytes);
    }

    @ParameterizedTest
    @ValueSource(strings = {"monolithicSparse", "monolithicFlat", "twoGbMaxExtentSparse"})
    void a_modified_vmdk_parent_is_rejected_unless_the_user_supplies_the_data(String subformat) throws Exception {
        create("vmdk", "base", 3L << 30, Map.of("subformat", subformat));
        write(image("base"), 1);
        create("vmdk", "child", 3L << 30, Map.of("backing_file", "base"));
        assertEquals(1, read(image("child"), 0));
        write(image("base"), 2);
        assertRejected("has been modified: its CID is", image("child"), 0);
        Files.write(directory.resolve("raw"), new byte[] {3});
        assertEquals(3, read(image("child").with("backing", image("raw").with("driver", "raw")), 0));
    }

    @Test
    void a_modified_parent_is_rejected_through_the_filter_of_its_node() throws Exception {
        create("vmdk", "base", MIB, Map.of());
        create("vmdk", "child", MIB, Map.of("backing_file", "base"));
        write(image("base"), 2);
        Graph graph = new Graph();
        Inherited readOnly = Inherited.NOTHING.withReadOnly(true);
        try (Opened base = Registry.ofCore().open(graph, image("base").with("node-name", "base"), readOnly)) {
            base.root().filterUsers(Gate::readOnly);
            Options child = image("child").with("backing", "base");
            String message = assertThrows(
                            BlockException.class,
                            () -> Registry.ofCore().open(graph, child, readOnly).close())
                    .getMessage();
            assertTrue(message.contains("its CID is"), message);
        }
    }

    @Test
    void a_write_changes_the_cid_of_a_descriptor_with_a_byte_order_mark() throws Exception {
        Files.write(directory.resolve("flat"), new byte[MIB]);
        Files.writeString(directory.resolve("base"), "\ufeffversion=1\r\n CID = \"a\" # c\r\nRW 2048 FLAT \"flat\"");
        create("vmdk", "child", MIB, Map.of("backing_file", "base"));
        assertEquals(0, read(image("child"), 0));
        write(image("base"), 2);
        assertRejected("its CID is", image("child"), 0);
    }

    @Test
    void a_vmdk_that_needs_a_parent_without_naming_it_is_rejected() throws Exception {
        Files.writeString(directory.resolve("child"), "version=1\nparentCID=1234\nRW 8 ZERO");
        assertRejected("does not record its name", image("child"), 0);
    }

    private static void sumVhd(ByteBuffer bytes, int start, int length, int field) {
        int sum = 0;
        bytes.putInt(start + field, 0);
        for (int at = start; at < start + length; at++) {
            sum += bytes.get(at) & 0xff;
        }
        bytes.putInt(start + field, ~sum);
    }

    @ParameterizedTest
    @ValueSource(strings = {"dynamic", "fixed"})
    void a_vhd_parent_with_another_uuid_is_rejected(String subformat) throws Exception {
        create("vpc", "base", MIB, Map.of("subformat", subformat));
        write(image("base").with("driver", "vpc"), 1);
        byte[] base = Files.readAllBytes(directory.resolve("base"));
        create("vpc", "child", MIB, Map.of());
        edit("child", bytes -> {
            sumVhd(bytes.putInt(60, 4), 0, 512, 64);
            bytes.put(512 + 40, base, base.length - 512 + 68, 16).put(512 + 65, "base".getBytes(UTF_16LE));
            sumVhd(bytes, 512, 1024, 36);
        });
        assertEquals(1, read(image("child"), 0));
        create("vpc", "base", MIB, Map.of("subformat", subformat));
        assertRejected("its UUID is", image("child"), 0);
    }

    @ParameterizedTest
    @ValueSource(strings = {"parent_linkage", "parent_linkage2"})
    void a_modified_vhdx_parent_is_rejected(String key) throws Exception {
        create("vhdx", "base", MIB, Map.of());
        write(image("base"), 1);
        edit("base", bytes -> {
            for (int header : List.of(64 << 10, 128 << 10)) {
                bytes.put(header + 32, HexFormat.of().parseHex("b3a29180d5c4f7e68899aabbccddeeff"))
                        .putInt(header + 4, 0);
                CRC32C sum = new CRC32C();
                sum.update(bytes.slice(header, 4096));
                bytes.order(LITTLE_ENDIAN).putInt(header + 4, (int) sum.getValue());
            }
        });
        create("vhdx", "child", MIB, Map.of());
        edit(
                "child",
                bytes -> addLocator(bytes, "relative_path", ".\\base", key, "{8091A2B3-C4D5-E6F7-8899-AABBCCDDEEFF}"));
        assertEquals(1, read(image("child"), 0));
        write(image("base"), 2);
        assertRejected("its DataWriteGuid is", image("child"), 0);
    }

    private static void addLocator(ByteBuffer bytes, String... pairs) {
        int items = 3 * MIB;
        int locator = items + (65 << 10);
        bytes.order(LITTLE_ENDIAN).putInt(items + (64 << 10) + 4, 2).putShort(items + 10, (short) 6);
        bytes.position(items + 6 * 32).put(HexFormat.of().parseHex("2d5fd3a80bb34d45abf7d3d84834ab0c"));
        bytes.putInt(locator - items).putInt(1024).putInt(4).putShort(locator + 18, (short) (pairs.length / 2));
        for (int index = 0; index < pairs.length; index++) {
            int entry = locator + 20 + index / 2 * 12;
            int text = 128 * (index + 1);
            bytes.put(locator + text, pairs[index].getBytes(UTF_16LE)).putInt(entry + index % 2 * 4, text);
            bytes.putShort(entry + 8 + index % 2 * 2, (short) (2 * pairs[index].length()));
        }
    }

    /// Negative offsets count from the end of the file.
    @ParameterizedTest
    @CsvSource({
        "vpc, fixed, -440, checksum is wrong",
        "vpc, dynamic, 72 -440, checksum is wrong",
        "vpc, dynamic, 700, checksum is wrong",
        "vhdx, dynamic, 66000 132000, both headers",
        "vhdx, dynamic, 200000 263000, region",
        "vmdk, monolithicSparse, 75, binary mode"
    })
    void a_flipped_bit_in_checked_metadata_is_an_error(String format, String subformat, String offsets, String words)
            throws Exception {
        create(format, "disk", MIB, Map.of("subformat", subformat));
        edit(
                "disk",
                bytes -> Arrays.stream(offsets.split(" "))
                        .mapToInt(offset -> Math.floorMod(Integer.parseInt(offset), bytes.limit()))
                        .forEach(at -> bytes.put(at, (byte) (bytes.get(at) ^ 1))));
        assertRejected(words, image("disk").with("driver", format), 0);
    }

    @Test
    void no_flipped_bit_in_a_compressed_grain_returns_wrong_data() throws Exception {
        create("vmdk", "disk", MIB, Map.of("subformat", "streamOptimized"));
        write(image("disk"), 7);
        byte[] good = Files.readAllBytes(directory.resolve("disk"));
        int grain = 64 << 10;
        ByteBuffer expected = ByteBuffer.allocate(grain);
        Arrays.fill(expected.array(), 0, 4096, (byte) 7);
        int rejected = 0;
        for (int at = 0; at < ByteBuffer.wrap(good).order(LITTLE_ENDIAN).getInt(grain + 8); at++) {
            byte[] bad = good.clone();
            bad[grain + 12 + at] ^= (byte) (1 << at % 8);
            Files.write(directory.resolve("disk"), bad);
            try {
                ByteBuffer data = ByteBuffer.allocate(grain);
                use(image("disk"), true, disk -> disk.read(0, data));
                assertEquals(expected, data.flip(), "byte " + at);
            } catch (BlockException _) {
                rejected++;
            }
        }
        assertTrue(rejected > 50);
    }

    @Test
    void a_sesparse_snapshot_is_read_over_its_parent() throws Exception {
        byte[] flat = new byte[17 * MIB];
        Arrays.fill(flat, (byte) 1);
        Files.write(directory.resolve("flat"), flat);
        Files.writeString(directory.resolve("base"), "version=1\nCID=12\nRW 34816 VMFS \"flat\"");
        Files.writeString(
                directory.resolve("child"),
                "version=1\nparentCID=12\nparentFileNameHint=\"base\"\nRW 34816 SESPARSE \"sesparse\"");
        ByteBuffer extent = ByteBuffer.allocate(17 * MIB).order(LITTLE_ENDIAN);
        extent.asLongBuffer()
                .put(new long[] {0xcafebabeL, 0x200000001L, 34816, 8, 64, 0, 0, 0, 0, 0, 1, 1, 0, 0, 0, 0, 2, 1, 8, 128
                });
        extent.putLong(192, 256).putLong(512, 0xcafecafeL).putLong(1024, 0x1000_0000_0000_0001L);
        extent.position((8 + 64) * 512)
                .putLong(0x3002_0000_0000_0001L)
                .putLong(1L << 60)
                .putLong(2L << 60);
        extent.putLong(0).putLong(4L << 60).put(256 * 512 + 4098 * 4096, (byte) 7);
        Files.write(directory.resolve("sesparse"), extent.array());
        for (var grain : Map.of(0, 7, 1, 0, 2, 0, 3, 1, 4096, 1).entrySet()) {
            assertEquals(grain.getValue(), read(image("child"), grain.getKey() * 4096L), "grain " + grain.getKey());
        }
        assertRejected("block 4 ", image("child"), 4 * 4096);
        assertRejected("open its descriptor", image("sesparse"), 0);
        assertThrows(BlockException.class, () -> write(image("child"), 1));
        edit("sesparse", bytes -> bytes.put(512 + 24, (byte) 1));
        assertRejected("journal must be replayed", image("child"), 0);
    }

    @ParameterizedTest
    @ValueSource(strings = {"a:b.vmdk", "Bob’s “vm” #1.vmdk", "100%s.vmdk", "日本.vmdk"})
    void names_written_into_a_descriptor_read_back(String name) throws Exception {
        create("vmdk", name, MIB, Map.of("subformat", "monolithicFlat"));
        write(image(name), 1);
        create("vmdk", "child \"\n", MIB, Map.of("backing_file", "./" + name));
        assertEquals(1, read(image("child \"\n"), 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"a\"b", "a\\b", " a", "a\nb"})
    void names_that_a_descriptor_cannot_record_are_rejected(String name) throws Exception {
        assertThrows(BlockException.class, () -> create("vmdk", name, MIB, Map.of("subformat", "monolithicFlat")));
        create("vmdk", name, MIB, Map.of());
        assertThrows(BlockException.class, () -> create("vmdk", "child", MIB, Map.of("backing_file", name)));
    }

    @Test
    void a_dmg_is_not_taken_for_a_raw_image() throws Exception {
        byte[] bytes = ("x".repeat(700) + "koly\0\0\0\4" + "\0".repeat(504)).getBytes(ISO_8859_1);
        Files.write(directory.resolve("a.dmg"), bytes);
        assertRejected("is a dmg image", image("a.dmg"), 0);
        Files.write(directory.resolve("a.dmg"), Arrays.copyOf(bytes, 700));
        assertEquals('x', read(image("a.dmg"), 0));
    }
}
