package dev.lockstep.block.raw;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.nio.charset.StandardCharsets.ISO_8859_1;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.zip.CRC32;
import org.jspecify.annotations.Nullable;

/// The MBR or GPT of a disk, with Linux's partition numbers. The work of reading it is bounded, whatever it contains.
public final class PartitionTable {
    /// The supported sector sizes in bytes.
    public static final List<Integer> SECTOR_SIZES = List.of(512, 1024, 2048, 4096);

    private static final short MBR_SIGNATURE = (short) 0xaa55;
    private static final int PROTECTIVE_TYPE = 0xee;
    private static final Set<Integer> EXTENDED_TYPES = Set.of(0x05, 0x0f, 0x85);
    private static final int FIRST_LOGICAL = 5;
    private static final int LOGICAL_MAX = 256;

    /// `EFI PART`.
    private static final long GPT_SIGNATURE = 0x5452415020494645L;

    private static final int GPT_HEADER_BYTES = 92;
    private static final int GPT_ENTRY_BYTES = 128;
    private static final int GPT_ARRAY_BYTES_MAX = 4 << 20;

    /// Keeps offsets in bytes from overflowing.
    private static final long SECTORS_MAX = 1L << 50;

    private static final int LISTED_MAX = 32;

    private static final int LARGE_SECTOR_BYTES = 4096;

    /// The offsets at which partitioning programs begin the first partition: after a track, or after 1 MiB.
    private static final Set<Long> USUAL_STARTS = Set.of(63L * SECTOR_BYTES, 1L << 20);

    /// The magic numbers of usual contents, by their offset in a partition. Each character stands for one byte.
    private static final Map<Integer, List<String>> CONTENTS = Map.of(
            0, List.of("XFSB", "LUKS\u00ba\u00be", "hsqs"),
            // FAT, exFAT, NTFS, and an extended boot record.
            510, List.of("U\u00aa"),
            512, List.of("LABELONE"),
            // ext2 to ext4.
            1080, List.of("S\u00ef"),
            4086, List.of("SWAPSPACE2"),
            // A member of an md array.
            4096, List.of("\u00fcN+\u00a9"),
            65_600, List.of("_BHRfS_M"));

    /// A partition, with its offset and size in bytes.
    private record Partition(int number, long offset, long size, boolean extended) {
        long end() {
            return offset + size;
        }

        @Override
        public String toString() {
            return "%d (%soffset %d, size %d)".formatted(number, extended ? "extended, " : "", offset, size);
        }
    }

    private record MbrEntry(int status, int type, long first, long sectors) {
        static MbrEntry of(ByteBuffer sector, int slot) {
            int at = 446 + 16 * slot;
            return new MbrEntry(
                    Byte.toUnsignedInt(sector.get(at)),
                    Byte.toUnsignedInt(sector.get(at + 4)),
                    Integer.toUnsignedLong(sector.getInt(at + 8)),
                    Integer.toUnsignedLong(sector.getInt(at + 12)));
        }

        /// As in Linux, the type 0 does not make an entry unused.
        boolean isUsed() {
            return sectors != 0;
        }

        boolean isExtended() {
            return EXTENDED_TYPES.contains(type);
        }

        Partition at(int number, long base, int sectorBytes) {
            return new Partition(number, base + first * sectorBytes, sectors * sectorBytes, isExtended());
        }
    }

    private final Gate disk;
    private final List<Partition> partitions = new ArrayList<>();
    private long backupEnd;
    private boolean isMbr;
    private int nextLogical = FIRST_LOGICAL;

    /// Why a partition may be missing from the list, or why the list is in doubt.
    private @Nullable String damage;

    /// Whether the partitions come from a backup GPT, or from one with another sector size than the given one.
    private boolean isUntrusted;

    /// Reads the table of a disk.
    ///
    /// @param sectorBytes one of [#SECTOR_SIZES]; 0 detects that of a GPT, and means 512 for an MBR
    public PartitionTable(Gate disk, int sectorBytes) throws BlockException {
        this.disk = disk;
        List<MbrEntry> primary = readMbr(0);
        if (primary.stream().anyMatch(entry -> entry.type() == PROTECTIVE_TYPE)) {
            readGpt(sectorBytes);
        } else if (primary.stream().allMatch(entry -> (entry.status() & 0x7f) == 0)) {
            // The boot sector of a file system has code or text in place of the status bytes.
            isMbr = true;
            readPrimary(primary, Math.max(sectorBytes, SECTOR_BYTES));
        }
    }

    /// Reads the table of a disk whose sector size is not specified.
    ///
    /// An MBR does not record that size, so it is the device's, or else 512 bytes. If the table is also intact
    /// with the other usual size, the partitions' contents confirm or refute the assumed size. They never select
    /// the other one, because a guest writes them.
    ///
    /// @param deviceSectorBytes the sector size of the disk's block device, or 0 if it has none
    /// @throws BlockException if the sector size is in doubt
    public static PartitionTable detect(Gate disk, int deviceSectorBytes) throws BlockException {
        PartitionTable table = new PartitionTable(disk, 0);
        if (!table.isMbr || table.partitions.isEmpty()) {
            return table;
        }
        int assumedBytes = Math.max(deviceSectorBytes, SECTOR_BYTES);
        int otherBytes = assumedBytes == SECTOR_BYTES ? LARGE_SECTOR_BYTES : SECTOR_BYTES;
        PartitionTable assumed = new PartitionTable(disk, assumedBytes);
        PartitionTable other = new PartitionTable(disk, otherBytes);
        // Damage with both sizes, as on a truncated disk, rules out neither.
        if (assumed.damage == null && other.damage != null) {
            return assumed;
        }
        int forAssumed = assumed.countKnownContents();
        int forOther = other.countKnownContents();
        // A table that does not fit with the other size is weaker evidence than contents: the disk may be truncated.
        boolean fitsOnlyAssumed = assumed.damage == null && other.requiredBytes() > disk.size();
        boolean looksUsual = forOther == 0 && assumed.hasUsualStart();
        boolean winsTie = deviceSectorBytes != 0 || fitsOnlyAssumed || looksUsual;
        if (forAssumed > forOther || (forAssumed == forOther && winsTie)) {
            return assumed;
        }
        throw new BlockException(
                Kind.INVALID,
                ("cannot open a partition of %s: its MBR may have sectors of %d or %d bytes, and Lockstep recognizes the"
                                + " contents of %d and %d partitions with these sizes. Pass the sector size of the disk on"
                                + " which the table was created, as in --sector-size %d (the raw driver's option 'sector-size')")
                        .formatted(disk.description(), assumedBytes, otherBytes, forAssumed, forOther, otherBytes));
    }

    private boolean hasUsualStart() {
        return partitions.stream().anyMatch(it -> USUAL_STARTS.contains(it.offset()));
    }

    private int countKnownContents() throws BlockException {
        int count = 0;
        for (Partition partition : partitions) {
            count += hasKnownContent(partition) ? 1 : 0;
        }
        return count;
    }

    private boolean hasKnownContent(Partition partition) throws BlockException {
        for (var place : CONTENTS.entrySet()) {
            ByteBuffer bytes = read(partition.offset() + place.getKey(), 16);
            if (place.getValue().stream().anyMatch(ISO_8859_1.decode(bytes).toString()::startsWith)) {
                return true;
            }
        }
        return false;
    }

    /// Returns the size in bytes that the disk needs for its partitions and its backup GPT.
    public long requiredBytes() {
        return partitions.stream().mapToLong(Partition::end).reduce(backupEnd, Math::max);
    }

    /// Returns a raw node for a partition. Its range stays the same if the table changes later.
    ///
    /// @throws BlockException with the list of partitions, if the table has no intact entry with that number
    public RawDevice open(int number) throws BlockException {
        Partition found = partitions.stream()
                .filter(it -> it.number() == number)
                .findFirst()
                .orElse(null);
        String cause;
        if (damage != null && (found == null || isInDoubt())) {
            cause = damage + ". Check the sector size, repair the table, or select a range by its offset and size";
        } else if (partitions.isEmpty()) {
            cause = "the disk has no MBR or GPT partitions. Use the whole disk";
        } else if (found == null) {
            cause = "there is no such partition";
        } else if (found.extended()) {
            cause = "it is an extended partition. Choose a logical one, from 5 on";
        } else if (found.end() > disk.size()) {
            cause = "it ends after the disk's %d bytes. Check the sector size, and that the image is complete"
                    .formatted(disk.size());
        } else {
            return RawDevice.window(disk, found.offset(), found.size());
        }
        throw new BlockException(
                Kind.INVALID,
                "cannot open partition %d of %s: %s%s".formatted(number, disk.description(), cause, list()));
    }

    /// Whether the damage also concerns the partitions that were found. It does if another sector size explains it.
    private boolean isInDoubt() throws BlockException {
        for (int sectorBytes : SECTOR_SIZES) {
            if (new PartitionTable(disk, sectorBytes).damage == null) {
                return true;
            }
        }
        return isUntrusted;
    }

    private String list() {
        String listed =
                partitions.stream().limit(LISTED_MAX).map(Partition::toString).collect(Collectors.joining(", "));
        int more = partitions.size() - LISTED_MAX;
        return listed.isEmpty() ? "" : ". The partitions are " + listed + (more > 0 ? " and " + more + " more" : "");
    }

    /// Returns the four entries of an MBR or an extended boot record, or none if it has no signature.
    private List<MbrEntry> readMbr(long offset) throws BlockException {
        ByteBuffer sector = read(offset, SECTOR_BYTES);
        return IntStream.range(0, sector.getShort(510) == MBR_SIGNATURE ? 4 : 0)
                .mapToObj(slot -> MbrEntry.of(sector, slot))
                .toList();
    }

    private void readPrimary(List<MbrEntry> entries, int sectorBytes) throws BlockException {
        for (int slot = 0; slot < entries.size(); slot++) {
            if (entries.get(slot).isUsed()) {
                partitions.add(entries.get(slot).at(slot + 1, 0, sectorBytes));
            }
        }
        for (Partition extended :
                partitions.stream().filter(Partition::extended).toList()) {
            // After a damaged chain, the numbers of the next one are unknown.
            if (damage == null) {
                readLogical(extended, sectorBytes);
            }
        }
    }

    /// Follows the chain of extended boot records. A partition's start is relative to its own record, and that of the
    /// next record to the extended partition.
    private void readLogical(Partition extended, int sectorBytes) throws BlockException {
        Set<Long> seen = new HashSet<>();
        for (Partition next = extended; next != null; ) {
            Partition link = next;
            long offset = link.offset();
            next = null;
            List<MbrEntry> entries = seen.add(offset) && seen.size() <= LOGICAL_MAX ? readMbr(offset) : List.of();
            boolean isValid = !entries.isEmpty();
            for (int slot = 0; slot < entries.size(); slot++) {
                MbrEntry entry = entries.get(slot);
                if (!entry.isUsed()) {
                    continue;
                }
                Partition logical = entry.at(nextLogical, entry.isExtended() ? extended.offset() : offset, sectorBytes);
                // The last two entries may contain garbage, which Linux recognizes by these limits.
                boolean isSpare = slot >= 2;
                long limit = isSpare ? Math.min(link.end(), extended.end()) : extended.end();
                if (entry.isExtended()) {
                    next = next == null ? logical : next;
                } else if (entry.first() > 0 && logical.end() <= limit) {
                    partitions.add(logical);
                    nextLogical++;
                } else if (!isSpare || logical.end() <= limit) {
                    // A misplaced partition takes its number, as in Linux.
                    isValid = false;
                    nextLogical++;
                }
            }
            damage = isValid ? damage : "the chain of logical partitions is damaged at offset " + offset;
        }
    }

    private void readGpt(int givenSectorBytes) throws BlockException {
        for (int sectorBytes : SECTOR_SIZES) {
            if (readGptAt(1, sectorBytes)) {
                if (givenSectorBytes != 0 && givenSectorBytes != sectorBytes) {
                    damage = "the GPT has sectors of %d bytes, not %d".formatted(sectorBytes, givenSectorBytes);
                    isUntrusted = true;
                }
                return;
            }
        }
        // As in Linux, the backup does not replace the primary GPT: it may be outdated.
        isUntrusted = true;
        damage = "the GPT and its backup are damaged";
        for (int sectorBytes : SECTOR_SIZES) {
            if (readGptAt(disk.size() / sectorBytes - 1, sectorBytes)) {
                damage = "the primary GPT is damaged, and its backup is intact";
                return;
            }
        }
    }

    /// Adds the partitions of the GPT whose header is in a sector, if that GPT is intact.
    private boolean readGptAt(long sector, int sectorBytes) throws BlockException {
        ByteBuffer header = read(sector * sectorBytes, sectorBytes);
        if (header.getLong(0) != GPT_SIGNATURE) {
            return false;
        }
        backupEnd = Math.max(backupEnd, (Math.clamp(header.getLong(32), 0, SECTORS_MAX) + 1) * sectorBytes);
        int headerBytes = Math.clamp(header.getInt(12), GPT_HEADER_BYTES, sectorBytes);
        int headerCrc = header.getInt(16);
        int entryBytes = header.getInt(84);
        long arrayBytes = Integer.toUnsignedLong(header.getInt(80)) * entryBytes;
        if (crc(header.putInt(16, 0).slice(0, headerBytes)) != headerCrc
                || header.getLong(24) != sector
                || entryBytes < GPT_ENTRY_BYTES
                || arrayBytes > GPT_ARRAY_BYTES_MAX) {
            return false;
        }
        ByteBuffer array = read(Math.clamp(header.getLong(72), 0, SECTORS_MAX) * sectorBytes, (int) arrayBytes);
        if (crc(array.duplicate()) != header.getInt(88)) {
            return false;
        }
        for (int at = 0; at < arrayBytes; at += entryBytes) {
            int number = at / entryBytes + 1;
            long first = array.getLong(at + 32);
            long last = array.getLong(at + 40);
            boolean hasType = (array.getLong(at) | array.getLong(at + 8)) != 0;
            if (hasType && first > 0 && first <= last && last < SECTORS_MAX) {
                partitions.add(new Partition(number, first * sectorBytes, (last - first + 1) * sectorBytes, false));
            } else if (hasType) {
                damage = "entry %d of the GPT is damaged".formatted(number);
            }
        }
        return true;
    }

    private static int crc(ByteBuffer bytes) {
        CRC32 crc = new CRC32();
        crc.update(bytes);
        return (int) crc.getValue();
    }

    /// Returns zeroes for a range outside the disk.
    private ByteBuffer read(long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length).order(ByteOrder.LITTLE_ENDIAN);
        if (offset >= 0 && offset <= disk.size() - length) {
            disk.read(offset, bytes.duplicate());
        }
        return bytes;
    }
}
