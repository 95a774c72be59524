package dev.lockstep.cluster.importer;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.raw.PartitionTable;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Opens the image of `volume create --from`, and rejects a file that would copy without an error but is not the
/// disk: an archive, or an image whose end is missing.
public final class ImportSource {
    /// The remedy for an image that is incomplete or damaged.
    static final String COPY_AGAIN = "download or copy it again, and compare its checksum";

    /// @param magic in hexadecimal, at `offset` bytes
    private record Archive(String kind, int offset, String magic, String unpack) {}

    private static final List<Archive> ARCHIVES = List.of(
            new Archive("an xz", 0, "fd377a585a00", "unxz"),
            new Archive("a gzip", 0, "1f8b08", "gunzip"),
            new Archive("a zstd", 0, "28b52ffd", "unzstd"),
            // pzstd begins with a skippable frame.
            new Archive("a zstd", 0, "502a4d18", "unzstd"),
            new Archive("a bzip2", 4, "314159265359", "bunzip2"),
            new Archive("an lz4", 0, "04224d18", "unlz4"),
            new Archive("an lzip", 0, "4c5a495001", "lzip -d"),
            new Archive("an lzop", 0, "894c5a4f000d0a1a0a", "lzop -d"),
            new Archive("an lzma", 0, "5d00008000", "unlzma"),
            new Archive("a zip", 0, "504b0304", "unzip"),
            new Archive("a 7z", 0, "377abcaf271c", "7z x"),
            new Archive("a rar", 0, "526172211a07", "unrar x"),
            new Archive("a tar or OVA", 257, "7573746172", "tar -xf"));

    private ImportSource() {}

    /// Opens an image read-only.
    ///
    /// @param format null to detect it; `raw` accepts any content
    /// @throws IllegalArgumentException if the name or the format is invalid
    public static OpenImage open(String name, @Nullable String format) throws IOException {
        try {
            NamedImage.check(name, Use.READ);
            OpenImage image = OpenImage.open(
                    new ImageSpec(name, format, false),
                    Inherited.NOTHING.withReadOnly(true),
                    Drivers.forCopies(UserObjects.NONE));
            try {
                if (image.isGuessedRaw()) {
                    checkRaw(name, Gate.readOnly(image.image().device()));
                } else if (!image.image().driver().equals("raw")) {
                    OpenImage.requireComplete(image.graph(), image.image(), Long.MAX_VALUE);
                }
                return image;
            } catch (IOException | RuntimeException e) {
                image.close();
                throw e;
            }
        } catch (BlockException e) {
            throw e.kind() == BlockException.Kind.CORRUPT
                    ? new IOException(
                            "cannot import %s: it is cut off or damaged (%s); %s"
                                    .formatted(name, e.getMessage(), COPY_AGAIN),
                            e)
                    : e;
        }
    }

    private static void checkRaw(String name, Gate disk) throws IOException {
        ByteBuffer head = ByteBuffer.allocate(SECTOR_BYTES);
        disk.read(0, head.slice(0, (int) Math.min(head.capacity(), disk.size())));
        String override = "If it is a raw disk as it is, pass --format raw";
        for (Archive archive : ARCHIVES) {
            if (has(head, archive.offset(), archive.magic())) {
                throw new IOException("cannot import %s: it is %s file, not a disk image; unpack it with `%s` first. %s"
                        .formatted(name, archive.kind(), archive.unpack(), override));
            }
        }
        long sectors = new PartitionTable(disk, 0).requiredBytes() / SECTOR_BYTES;
        if (sectors > disk.size() / SECTOR_BYTES) {
            throw new IOException(
                    "cannot import %s: it is cut off (it has %d bytes, but its partition table needs %d sectors); %s. %s"
                            .formatted(name, disk.size(), sectors, COPY_AGAIN, override));
        }
    }

    private static boolean has(ByteBuffer head, int offset, String hex) {
        byte[] magic = HexFormat.of().parseHex(hex);
        return head.slice(offset, magic.length).equals(ByteBuffer.wrap(magic));
    }
}
