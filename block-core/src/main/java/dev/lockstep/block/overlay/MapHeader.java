package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Digests;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// The contents of one header slot of an overlay's map file. `docs/overlay-format.md` has the layout.
///
/// @param sequence incremented with each header write; the slot with the higher one is current
/// @param generation incremented when the overlay is emptied; map sectors of earlier generations are
///     void
/// @param size the size of the disk in bytes
/// @param clusterBytes the cluster size
/// @param name an identifier chosen by the overlay's owner
/// @param backingFile the backing file; empty for none
/// @param backingFormat its format; empty to probe it
/// @param dataFile the name of the data file
public record MapHeader(
        long sequence,
        long generation,
        long size,
        int clusterBytes,
        Name name,
        String backingFile,
        String backingFormat,
        String dataFile) {
    /// The first bytes of a map file.
    public static final String MAGIC = "LSTPOVLY";

    /// Limits the map in memory to 512 MiB. That is 256 TiB in 64 KiB clusters.
    public static final long CLUSTERS_MAX = 1L << 32;

    /// The minimum cluster size. With smaller clusters, a map sector would cover too little data to be worth a
    /// seek.
    public static final int CLUSTER_BYTES_MIN = 4096;

    /// A whole cluster is copied in one step.
    public static final int CLUSTER_BYTES_MAX = CopyBuffers.BYTES;

    /// The same limit as in qcow2.
    public static final int NAME_BYTES_MAX = 1023;

    static final int SLOT_BYTES = 4096;
    static final int SLOTS = 2;

    private static final int VERSION = 1;
    private static final int NAMES_AT = 72;
    private static final int CHECKSUM_AT = SLOT_BYTES - Integer.BYTES;

    /// An identifier of 24 bytes.
    public record Name(long high, long low, long number) {
        /// The absence of a name.
        public static final Name NONE = new Name(0, 0, 0);
    }

    /// Validates the arguments. Values read from a file have been validated already.
    public MapHeader {
        String wrong = wrong(size, clusterBytes);
        if (wrong != null) {
            throw new IllegalArgumentException(wrong);
        }
    }

    /// Returns the header of a new overlay.
    ///
    /// @throws BlockException if a size or a name is out of range
    public static MapHeader create(
            long size, int clusterBytes, String backingFile, String backingFormat, String dataFile)
            throws BlockException {
        String wrong = wrong(size, clusterBytes);
        for (String name : new String[] {backingFile, backingFormat, dataFile}) {
            if (bytes(name).length > NAME_BYTES_MAX) {
                wrong = "the name '%s' is longer than %d bytes".formatted(name, NAME_BYTES_MAX);
            }
        }
        if (wrong != null) {
            throw new BlockException(Kind.INVALID, "overlay: " + wrong);
        }
        return new MapHeader(0, 1, size, clusterBytes, Name.NONE, backingFile, backingFormat, dataFile);
    }

    private static @Nullable String wrong(long size, long clusterBytes) {
        if (Long.bitCount(clusterBytes) != 1 || clusterBytes < CLUSTER_BYTES_MIN || clusterBytes > CLUSTER_BYTES_MAX) {
            return "clusters of %d bytes are not a power of two from %d to %d"
                    .formatted(clusterBytes, CLUSTER_BYTES_MIN, CLUSTER_BYTES_MAX);
        }
        if (size < 0 || size > CLUSTERS_MAX * clusterBytes) {
            return "a disk of %d bytes is more than %d clusters of %d".formatted(size, CLUSTERS_MAX, clusterBytes);
        }
        return null;
    }

    /// Returns the next header, with a new generation.
    MapHeader emptied(Name next) {
        return new MapHeader(
                sequence + 1, generation + 1, size, clusterBytes, next, backingFile, backingFormat, dataFile);
    }

    /// Returns this header with another identifier.
    public MapHeader withName(Name other) {
        return new MapHeader(sequence, generation, size, clusterBytes, other, backingFile, backingFormat, dataFile);
    }

    /// Returns the next header, with another backing file.
    ///
    /// @throws BlockException if a name is too long
    MapHeader above(String file, String format) throws BlockException {
        MapHeader _ = create(size, clusterBytes, file, format, dataFile);
        return new MapHeader(sequence + 1, generation, size, clusterBytes, name, file, format, dataFile);
    }

    /// How many clusters the disk has.
    public long clusters() {
        return (size + clusterBytes - 1) / clusterBytes;
    }

    /// Returns the offset of this header's slot.
    long slotOffset() {
        return sequence % SLOTS * SLOT_BYTES;
    }

    ByteBuffer encode() {
        ByteBuffer slot = ByteBuffer.allocate(SLOT_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        slot.put(MAGIC.getBytes(StandardCharsets.US_ASCII)).putInt(VERSION);
        slot.putInt(Integer.numberOfTrailingZeros(clusterBytes));
        slot.putLong(sequence).putLong(generation).putLong(size);
        slot.putLong(name.high).putLong(name.low).putLong(name.number);
        byte[][] names = {bytes(backingFile), bytes(backingFormat), bytes(dataFile)};
        for (byte[] each : names) {
            slot.putShort((short) each.length);
        }
        slot.position(NAMES_AT);
        for (byte[] each : names) {
            slot.put(each);
        }
        slot.putInt(CHECKSUM_AT, checksum(slot));
        return slot.clear();
    }

    /// Decodes a slot; null if its checksum is wrong.
    ///
    /// @throws BlockException if the checksum is right but the version or the contents are invalid
    static @Nullable MapHeader decode(ByteBuffer bytes, String file) throws BlockException {
        ByteBuffer slot = bytes.slice().order(ByteOrder.LITTLE_ENDIAN);
        if (slot.limit() < SLOT_BYTES || !isMagic(slot) || slot.getInt(CHECKSUM_AT) != checksum(slot)) {
            return null;
        }
        slot.position(MAGIC.length());
        int version = slot.getInt();
        if (version != VERSION) {
            throw new BlockException(
                    Kind.UNSUPPORTED, "%s: version %d of the overlay format is not supported".formatted(file, version));
        }
        int clusterBits = slot.getInt();
        long clusterBytes = clusterBits >= 0 && clusterBits < Integer.SIZE ? 1L << clusterBits : 0;
        long sequence = slot.getLong();
        long generation = slot.getLong();
        long size = slot.getLong();
        Name name = new Name(slot.getLong(), slot.getLong(), slot.getLong());
        int[] lengths = {slot.getShort(), slot.getShort(), slot.getShort()};
        String wrong = wrong(size, clusterBytes);
        if (!isCount(sequence) || !isCount(generation) || wrong != null || !areLengths(lengths)) {
            String what = wrong == null ? "it contradicts itself" : wrong;
            throw new BlockException(Kind.CORRUPT, "%s: the overlay's header: %s".formatted(file, what));
        }
        slot.position(NAMES_AT);
        return new MapHeader(
                sequence,
                generation,
                size,
                (int) clusterBytes,
                name,
                text(slot, lengths[0]),
                text(slot, lengths[1]),
                text(slot, lengths[2]));
    }

    static boolean isMagic(ByteBuffer slot) {
        return slot.limit() >= MAGIC.length()
                && slot.slice(0, MAGIC.length()).equals(ByteBuffer.wrap(MAGIC.getBytes(StandardCharsets.US_ASCII)));
    }

    /// Returns whether a counter is too far from overflow ever to reach it.
    private static boolean isCount(long number) {
        return number >= 0 && number < Long.MAX_VALUE / 2;
    }

    /// The name length limit, chosen so that three names fit into a slot.
    private static boolean areLengths(int[] lengths) {
        for (int length : lengths) {
            if (length < 0 || length > NAME_BYTES_MAX) {
                return false;
            }
        }
        return true;
    }

    private static String text(ByteBuffer slot, int length) {
        byte[] text = new byte[length];
        slot.get(text);
        return new String(text, StandardCharsets.UTF_8);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static int checksum(ByteBuffer slot) {
        return Digests.crc32c(slot.slice(0, CHECKSUM_AT));
    }
}
