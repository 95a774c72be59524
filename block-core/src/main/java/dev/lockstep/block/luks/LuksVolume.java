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

/// A volume that is unlocked.
///
/// @param file what it lies in
/// @param offset where it begins there
/// @param key what it encrypts with
public record LuksVolume(Gate file, long offset, LuksHeader header, ByteBuffer key) implements CipherBridge {
    private static final int KEY_BYTES_MAX = 64;
    private static final int ALIGNMENT = 4096;

    /// A key that nobody can guess needs no effort of anybody.
    private static final long DIGEST_ROUNDS = 100_000;

    private static final long SLOT_BYTES =
            Math.ceilDiv((long) KEY_BYTES_MAX * LuksHeader.STRIPES, (long) ALIGNMENT) * ALIGNMENT;

    /// What a new volume has before its disk, in bytes.
    public static final long OVERHEAD_BYTES = ALIGNMENT + LuksHeader.SLOTS * SLOT_BYTES;

    /// Reads a volume's header.
    ///
    /// @throws BlockException if it is none, or of a kind that is not known here
    public static LuksHeader header(Gate file, long offset) throws BlockException {
        long there = Math.max(file.size() - offset, 0);
        ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(LuksHeader.BYTES, there));
        file.read(offset, bytes);
        return LuksHeader.parse(bytes.flip(), there, file.description());
    }

    /// Unlocks a volume, which takes as long as who made it wished: mostly a second or two.
    ///
    /// @throws BlockException with `DENIED` if no slot is for this password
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

    /// Writes the header of a new volume, with one password. The file is at least [#OVERHEAD_BYTES]
    /// longer than `offset`.
    public static LuksVolume create(Gate file, long offset, LuksLock lock) throws BlockException {
        LuksKind kind = lock.kind();
        byte[] key = new byte[kind.keyBytes()];
        new SecureRandom().nextBytes(key);
        ByteBuffer salt = LuksSlots.salt();
        LuksHeader header = new LuksHeader(
                kind.cipher(),
                kind.hash(),
                OVERHEAD_BYTES,
                kind.keyBytes(),
                digest(kind.hash(), key, salt, DIGEST_ROUNDS),
                salt,
                DIGEST_ROUNDS,
                UUID.randomUUID().toString(),
                Collections.nCopies(LuksHeader.SLOTS, LuksSlots.free(0)));
        for (int number = 0; number < LuksHeader.SLOTS; number++) {
            header = header.with(number, LuksSlots.free(ALIGNMENT + number * SLOT_BYTES));
        }
        LuksVolume volume = new LuksVolume(file, offset, header, ByteBuffer.wrap(key));
        return new LuksSlots(volume).add(lock, 0);
    }

    /// For what it encrypts.
    @Override
    public SectorCipher cipher() {
        return new SectorCipher(header.cipher(), keyBytes());
    }

    byte[] keyBytes() {
        byte[] bytes = new byte[key.remaining()];
        key.get(key.position(), bytes);
        return bytes;
    }

    /// What tells the right key from others.
    static ByteBuffer digest(String hash, byte[] key, ByteBuffer salt, long rounds) {
        return ByteBuffer.wrap(PasswordKey.derive(hash, key, salt, rounds, LuksHeader.DIGEST_BYTES));
    }
}
