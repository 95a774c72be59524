package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.journal.LocalDirectory;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The header and the trailer of `VOLUME.raw.crc`, which tie the checksums to the journal. Files that were copied at
/// different times do not fit together. The trailer is written before the checksums and the header after them, so
/// that a sequential copy has checksums from between its two stamps.
///
/// @param isComplete whether all clusters have a checksum
/// @param sealed the number of the segment that was sealed for the newest recovery point, or -1 if it is unknown
/// @param mayBeAhead whether the image may be newer than its checksums
record ChecksumStamp(boolean isComplete, long sealed, boolean mayBeAhead) {
    static final int BYTES = 4096;

    /// `LSCRC001`, the whole header of earlier releases.
    private static final long UNSTAMPED = 0x3130_3043_5243_534cL;

    /// `LSCRC003`. An earlier release replaces it, and so cannot leave an outdated stamp.
    private static final long STAMPED = 0x3330_3043_5243_534cL;

    static long trailerAt(long imageBytes) {
        return BYTES + Math.ceilDiv(imageBytes, 4L << 20) * BYTES;
    }

    /// Extends the known end of a journal to the segments that the checksums of the volumes depend on.
    static JournalFiles.End extend(JournalFiles.End end, LocalDirectory directory, MachineRecord record) {
        long sealed = end.sealed();
        for (MachineRecord.Volume volume : record.volumes()) {
            try (var file = directory.contents(volume.checksums())) {
                sealed = Math.max(sealed, parse(file.read(0, BYTES)).sealed);
                sealed = Math.max(sealed, parse(file.read(trailerAt(volume.bytes()), BYTES)).sealed);
            } catch (IOException | UncheckedIOException | IndexOutOfBoundsException _) {
                // The file is damaged, or has no trailer yet.
            }
        }
        return new JournalFiles.End(Math.max(end.created(), sealed), sealed);
    }

    static ChecksumStamp parse(ByteBuffer page) {
        long magic = page.order(ByteOrder.LITTLE_ENDIAN).getLong(0);
        return magic == STAMPED && page.getLong(8) == ~page.getLong(16)
                ? new ChecksumStamp(page.get(24) != 0, page.getLong(8), page.get(25) != 0)
                : new ChecksumStamp(magic == UNSTAMPED, -1, false);
    }

    /// Writes the whole page, because only that replaces a bad sector.
    void write(HostFile file, long position) throws BlockException {
        ByteBuffer page = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
        page.putLong(STAMPED).putLong(sealed).putLong(~sealed);
        page.put((byte) (isComplete ? 1 : 0)).put((byte) (mayBeAhead ? 1 : 0));
        file.write(position, page.clear());
    }
}
