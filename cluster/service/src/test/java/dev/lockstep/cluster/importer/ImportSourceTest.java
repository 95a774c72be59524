package dev.lockstep.cluster.importer;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Random;
import java.util.zip.GZIPOutputStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class ImportSourceTest {
    @TempDir
    @SuppressWarnings("NullAway.Init")
    private Path directory;

    private static void assertRejected(Path file, String fragment) {
        String message = String.valueOf(assertThrows(
                        IOException.class,
                        () -> ImportSource.open(file.toString(), null).close())
                .getMessage());
        assertTrue(message.contains(fragment), message);
    }

    @ParameterizedTest
    @CsvSource({"fd377a585a000004, unxz", "28b52ffd2400, unzstd", "425a6839314159265359, bunzip2", "504b03041400, unzip"
    })
    void an_archive_is_rejected_unless_the_format_is_raw(String head, String tool) throws IOException {
        Path file = Files.write(directory.resolve("disk"), HexFormat.of().parseHex(head));
        assertRejected(file, "unpack it with `%s`".formatted(tool));
        ImportSource.open(file.toString(), "raw").close();
    }

    @Test
    void a_gzip_file_is_rejected() throws IOException {
        Path file = directory.resolve("disk");
        try (OutputStream output = new GZIPOutputStream(Files.newOutputStream(file))) {
            output.write(new byte[1 << 20]);
        }
        assertRejected(file, "gunzip");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_raw_image_must_cover_its_partitions(boolean gpt) throws IOException {
        ByteBuffer disk = ByteBuffer.allocate(1 << 20).order(ByteOrder.LITTLE_ENDIAN);
        disk.put(450, (byte) (gpt ? 0xee : 0x83))
                .putInt(454, 1)
                .putInt(458, gpt ? -1 : 2047)
                .putShort(510, (short) 0xaa55);
        if (gpt) {
            disk.put(512, "EFI PART".getBytes(StandardCharsets.US_ASCII)).putLong(544, 2047);
        }
        Path file = Files.write(directory.resolve("disk"), disk.array());
        ImportSource.open(file.toString(), null).close();
        assertRejected(Files.write(file, Arrays.copyOf(disk.array(), 2047 * 512)), "it is cut off");
    }

    @NeedsPeers
    @ParameterizedTest
    @ValueSource(
            strings = {
                "qcow2",
                "qcow2 -c",
                "qcow",
                "qed",
                "vdi",
                "vpc",
                "vhdx -o block_size=1M",
                "vmdk",
                "vmdk -o subformat=streamOptimized",
                "parallels"
            })
    void an_image_of_qemu_is_accepted_only_if_it_is_complete(String format) throws Exception {
        byte[] data = new byte[2 << 20];
        new Random(Seeds.get()).nextBytes(data);
        for (int i = 0; i < data.length; i += 2) {
            data[i] = 0;
        }
        Files.write(directory.resolve("raw"), data);
        Process convert = new ProcessBuilder(("qemu-img convert -f raw -O " + format + " raw image").split(" ", -1))
                .directory(directory.toFile())
                .inheritIO()
                .start();
        assertTrue(convert.waitFor() == 0);
        Path image = directory.resolve("image");
        ImportSource.open(image.toString(), null).close();

        byte[] whole = Files.readAllBytes(image);
        int end = whole.length;
        // Some formats end with padding or a copy of the header.
        while (whole[end - 1] == 0) {
            end--;
        }
        for (int missing : new int[] {2048, 1 << 20}) {
            Files.write(image, Arrays.copyOf(whole, end - missing));
            // A compressed cluster fails only when the copy reads it.
            IOException error = assertThrows(IOException.class, () -> {
                try (OpenImage opened = ImportSource.open(image.toString(), null)) {
                    opened.connect(true).read(0, ByteBuffer.allocate(data.length));
                }
            });
            assertTrue(
                    error instanceof BlockException failed
                            ? failed.kind() == BlockException.Kind.CORRUPT
                            : String.valueOf(error.getMessage()).contains(ImportSource.COPY_AGAIN),
                    error::toString);
        }
    }
}
