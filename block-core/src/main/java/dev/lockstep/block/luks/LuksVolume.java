package dev.lockstep.block.luks;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.crypto.PasswordKey;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksHeader.Slot;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.Collections;
import java.util.UUID;

/// An unlocked LUKS volume.
///
/// @param file the file that contains it
/// @param offset the file offset of its header
/// @param key the volume key
public record LuksVolume(Gate file, long offset, LuksHeader header, ByteBuffer key) {
    private static final int KEY_BYTES_MAX = 64;
    private static final int ALIGNMENT = 4096;

    /// The volume key is random, so its digest need not be slow. As in QEMU, a lower effort makes it faster.
    private static final long DIGEST_ROUNDS_MAX = 100_000;

    private static final long DIGEST_ROUNDS_PER_MS = 50;

    private static final long SLOT_BYTES =
            Math.ceilDiv((long) KEY_BYTES_MAX * LuksHeader.STRIPES, (long) ALIGNMENT) * ALIGNMENT;

    /// The space that a new volume needs before its payload, in bytes.
    public static final long OVERHEAD_BYTES = ALIGNMENT + LuksHeader.SLOTS * SLOT_BYTES;

    /// The offset up to which a new volume's header and first key slot extend.
    public static final long FIRST_SLOT_END = ALIGNMENT + SLOT_BYTES;

    /// Reads a volume's header.
    ///
    /// @throws BlockException if it is invalid or not supported
    public static LuksHeader header(Gate file, long offset) throws BlockException {
        long there = Math.max(file.size() - offset, 0);
        ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(LuksHeader.BYTES, there));
        file.read(offset, bytes);
        return LuksHeader.parse(bytes.flip(), there, file.description());
    }

    /// Unlocks a volume. Takes as long as its creator chose, typically 1 or 2 seconds for each slot.
    ///
    /// @throws BlockException with `DENIED` if no slot matches the password
    public static LuksVolume unlock(Gate file, long offset, byte[] password) throws BlockException {
        LuksHeader header = header(file, offset);
        for (Slot slot : header.slots()) {
            byte[] key = LuksSlots.open(file, offset, header, slot, password);
            if (key.length > 0) {
                return new LuksVolume(file, offset, header, ByteBuffer.wrap(key));
            }
        }
        boolean newline = password.length > 0 && password[password.length - 1] == '\n';
        String hint = newline ? "; it ends in a newline, which counts: write the file with printf, not echo" : "";
        throw new BlockException(Kind.DENIED, "%s: the password is wrong%s".formatted(file.description(), hint));
    }

    /// Writes the header of a new volume with one password. The file must extend at least
    /// [#OVERHEAD_BYTES] past `offset`.
    public static LuksVolume create(Gate file, long offset, LuksLock lock) throws BlockException {
        return create(file, offset, lock, OVERHEAD_BYTES);
    }

    /// Writes the header of a new volume whose payload begins `payloadBytes` after it, at least [#OVERHEAD_BYTES].
    public static LuksVolume create(Gate file, long offset, LuksLock lock, long payloadBytes) throws BlockException {
        LuksKind kind = lock.kind();
        byte[] key = new byte[kind.keyBytes()];
        new SecureRandom().nextBytes(key);
        ByteBuffer salt = LuksSlots.salt();
        long rounds =
                Math.clamp(lock.effort().toMillis() * DIGEST_ROUNDS_PER_MS, LuksSlots.ROUNDS_MIN, DIGEST_ROUNDS_MAX);
        LuksHeader header = new LuksHeader(
                kind.cipher(),
                kind.hash(),
                payloadBytes,
                kind.keyBytes(),
                digest(kind.hash(), key, salt, rounds),
                salt,
                rounds,
                UUID.randomUUID().toString(),
                Collections.nCopies(LuksHeader.SLOTS, LuksSlots.free(0)));
        for (int number = 0; number < LuksHeader.SLOTS; number++) {
            header = header.with(number, LuksSlots.free(ALIGNMENT + number * SLOT_BYTES));
        }
        LuksVolume volume = new LuksVolume(file, offset, header, ByteBuffer.wrap(key));
        return new LuksSlots(volume).add(lock, 0);
    }

    /// Returns the cipher for the payload.
    public SectorCipher cipher() {
        return new SectorCipher(header.cipher(), keyBytes());
    }

    byte[] keyBytes() {
        byte[] bytes = new byte[key.remaining()];
        key.get(key.position(), bytes);
        return bytes;
    }

    /// Returns the digest by which a volume key is verified.
    static ByteBuffer digest(String hash, byte[] key, ByteBuffer salt, long rounds) {
        return ByteBuffer.wrap(PasswordKey.derive(hash, key, salt, rounds, LuksHeader.DIGEST_BYTES));
    }
}
