package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Digests;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Optional;
import java.util.Set;

/// Reads and writes the volumes that hold a guest's firmware state.
///
/// The volume of a TPM has two slots, which are written in turn, so that a power failure leaves one complete. A slot
/// has a CRC-32C of the rest, a magic number, a sequence number, a length and swtpm's file of permanent state.
public final class FirmwareVolumes {
    private static final int SLOT_BYTES = 512 << 10;

    /// The size of the volume of a TPM.
    public static final int TPM_VOLUME_BYTES = 2 * SLOT_BYTES;

    /// The largest file of UEFI variables that is copied while the guest runs.
    public static final int NVRAM_FILE_BYTES_MAX = 4 << 20;

    private static final int MAGIC = 0x4c53544d;
    private static final int HEADER_BYTES = 20;

    private record Slot(int index, long sequence, ByteBuffer state) {}

    private FirmwareVolumes() {}

    /// Returns false for a file of swtpm that a power failure has left empty, zeroed or short.
    public static boolean isCompleteTpmState(byte[] file) {
        // The header begins with its version. Versions 1 and 2 have the file's length at offset 6.
        return file.length >= 10
                && file[0] != 0
                && (file[0] > 2 || ByteBuffer.wrap(file).getInt(6) == file.length);
    }

    /// Returns the newest state of a TPM; empty if none was ever stored.
    ///
    /// @throws IOException if the volume has data, but no valid state
    public static Optional<byte[]> readTpm(BlockDevice volume) throws IOException {
        byte[] content = read(volume, TPM_VOLUME_BYTES);
        Optional<Slot> newest = newest(content);
        if (newest.isEmpty() && Arrays.mismatch(content, new byte[content.length]) >= 0) {
            throw new IOException("it has no valid TPM state; revert it to a snapshot, or restore it from a backup");
        }
        return newest.map(slot -> {
            byte[] state = new byte[slot.state().remaining()];
            slot.state().get(state);
            return state;
        });
    }

    /// Durably stores the state of a TPM, unless it is the newest already.
    public static void writeTpm(BlockDevice volume, byte[] state) throws IOException {
        if (state.length > SLOT_BYTES - HEADER_BYTES) {
            throw new IOException("the TPM's state of %d bytes is too large".formatted(state.length));
        }
        Optional<Slot> newest = newest(read(volume, TPM_VOLUME_BYTES));
        if (newest.isEmpty() || !newest.get().state().equals(ByteBuffer.wrap(state))) {
            ByteBuffer slot = ByteBuffer.allocate(HEADER_BYTES + state.length)
                    .putInt(0)
                    .putInt(MAGIC)
                    .putLong(newest.map(it -> it.sequence() + 1).orElse(0L))
                    .putInt(state.length)
                    .put(state)
                    .flip();
            slot.putInt(0, checksum(slot));
            volume.write((long) newest.map(it -> 1 - it.index()).orElse(0) * SLOT_BYTES, slot, Set.of());
        }
        volume.flush();
    }

    private static Optional<Slot> newest(byte[] content) {
        Optional<Slot> newest = Optional.empty();
        for (int index = 0; index < 2; index++) {
            ByteBuffer slot = ByteBuffer.wrap(content).slice(index * SLOT_BYTES, SLOT_BYTES);
            long sequence = slot.getLong(8);
            int length = slot.getInt(16);
            if (slot.getInt(4) == MAGIC
                    && length >= 0
                    && length <= SLOT_BYTES - HEADER_BYTES
                    && slot.getInt(0) == checksum(slot.limit(HEADER_BYTES + length))
                    && (newest.isEmpty() || newest.get().sequence() < sequence)) {
                newest = Optional.of(new Slot(index, sequence, slot.slice(HEADER_BYTES, length)));
            }
        }
        return newest;
    }

    private static int checksum(ByteBuffer slot) {
        return Digests.crc32c(slot.duplicate().position(Integer.BYTES));
    }

    /// Durably makes a volume begin with the content of a file of UEFI variables, with at most one write.
    public static void writeNvram(BlockDevice volume, byte[] file) throws IOException {
        int from = Arrays.mismatch(file, read(volume, file.length));
        if (from >= 0) {
            volume.write(from, ByteBuffer.wrap(file, from, file.length - from), Set.of());
        }
        volume.flush();
    }

    private static byte[] read(BlockDevice volume, int bytes) throws IOException {
        if (volume.size() < bytes) {
            throw new IOException("it has %d bytes, but needs %d".formatted(volume.size(), bytes));
        }
        byte[] content = new byte[bytes];
        volume.read(0, ByteBuffer.wrap(content));
        return content;
    }
}
