package dev.lockstep.block.vmdk;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.probe.ImageFormat;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that VMDK descriptors parse the same regardless of how an editor or tool saved them.
class DescriptorTest {
    private static final String TEXT = """
        # Disk DescriptorFile
        version=1
        CID=1a2b3c4d
        parentCID=ffffffff
        createType="twoGbMaxExtentSparse"

        # Extent description
        RW 4192256 SPARSE "Käse und Brot-s001.vmdk"
        RW 100 FLAT "disk-f002.vmdk" 128
        RDONLY 8 ZERO

        # The Disk Data Base
        #DDB
        ddb.adapterType = "lsilogic"
        """;

    static Stream<byte[]> saved() {
        return Stream.of(
                        TEXT,
                        TEXT.replace("\n", "\r\n"),
                        TEXT.replace("\n", "\r"),
                        TEXT.replace("\n", "  \n\n"),
                        "\n\n" + TEXT.replace("\n", "\n\t "),
                        "\ufeff" + TEXT,
                        "\ufeff" + TEXT.replace("version=1", "encoding=\"windows-1252\"\nversion=1"),
                        TEXT.replace("=", " = "),
                        TEXT.replace("version", "Version").replace("CID", "cid"),
                        TEXT.replace("RW ", "rw\t").replace("FLAT", "Flat"),
                        TEXT.replace("version=1", "encoding=\"UTF-8\"\nversion = \"1\""),
                        TEXT.replace("3c4d", "3c4d # changed").replace("\" 128", "\"128 # rest"),
                        "# a long comment\n".repeat(20) + TEXT,
                        TEXT.strip(),
                        TEXT + "\0".repeat(600))
                .map(text -> bytes(text, StandardCharsets.UTF_8));
    }

    private static byte[] bytes(String text, Charset charset) {
        return text.getBytes(charset);
    }

    @ParameterizedTest
    @MethodSource("saved")
    void a_descriptor_parses_the_same_however_it_is_saved(byte[] bytes) throws BlockException {
        assertEquals(ImageFormat.VMDK, ImageFormat.of(bytes));
        Descriptor read = Descriptor.parse("disk", bytes, false);
        assertEquals(
                List.of(
                        new Descriptor.Extent(false, 4192256L * 512, "SPARSE", "Käse und Brot-s001.vmdk", 0),
                        new Descriptor.Extent(false, 51200, "FLAT", "disk-f002.vmdk", 65536),
                        new Descriptor.Extent(true, 4096, "ZERO", "", 0)),
                read.extents());
        assertEquals("1a2b3c4d", read.cid());
        assertEquals("", read.parent());
        assertEquals("twoGbMaxExtentSparse", read.value("createtype"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"UTF-16LE", "UTF-16BE", "UTF-32LE"})
    void a_wide_descriptor_is_rejected_by_name_and_is_not_a_raw_disk(String encoding) {
        for (String mark : List.of("", "\ufeff")) {
            byte[] text = bytes(mark + TEXT, Charset.forName(encoding));
            assertEquals(ImageFormat.VMDK, ImageFormat.of(text));
            BlockException refused = assertThrows(BlockException.class, () -> Descriptor.parse("disk", text, false));
            assertTrue(refused.getMessage().endsWith("save the file as UTF-8"), refused.getMessage());
        }
    }

    @Test
    void an_extent_whose_size_overflows_is_rejected() {
        String oversized = TEXT.replace("4192256", "99999999999999999999");
        BlockException refused = assertThrows(
                BlockException.class, () -> Descriptor.parse("disk", bytes(oversized, StandardCharsets.UTF_8), false));
        assertTrue(
                refused.getMessage().contains("line 8: the extent's size or offset is too large"),
                refused.getMessage());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "RW 2,048 FLAT \"b\" 0",
                "RW 8 FLAT \"b\" 1,024",
                "RW 8 FLAT b 0",
                "RW 8 FLAT \u201cb\u201d 0",
                "RW 8 FLAT",
                "RW 8 SPARSE \"b\" 1",
                "R W 8 FLAT \"b\"",
                "RW 8 FLAT \"b\" 0 RW 8 FLAT \"c\" 0",
                "parentFileNameHint \"p\"",
                "parentFileNameHint=\"p",
                "parentCID=1",
                "CID=xyz"
            })
    void a_line_that_could_change_the_data_is_never_skipped(String line) {
        byte[] text = bytes(TEXT + line, StandardCharsets.UTF_8);
        BlockException refused = assertThrows(BlockException.class, () -> Descriptor.parse("disk", text, false));
        assertTrue(refused.getMessage().startsWith("disk, line 15: "), refused.getMessage());
    }

    @Test
    void names_are_decoded_in_the_declared_encoding() throws BlockException {
        byte[] text = bytes("encoding=\"windows-1252\"\n" + TEXT, Charset.forName("windows-1252"));
        assertEquals(
                "Käse und Brot-s001.vmdk",
                Descriptor.parse("disk", text, false).extents().getFirst().file());
        assertThrows(
                BlockException.class, () -> Descriptor.parse("disk", bytes(TEXT, StandardCharsets.ISO_8859_1), false));
    }
}
