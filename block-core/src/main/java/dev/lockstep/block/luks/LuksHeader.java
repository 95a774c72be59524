package dev.lockstep.block.luks;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.crypto.CipherSpec;
import dev.lockstep.block.crypto.Hashes;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;

/// The header of a LUKS volume; see "PHDR format" in the LUKS specification.
///
/// @param cipher encrypts the payload and the key slots
/// @param hash the hash for key derivation, one of [Hashes#names]
/// @param payloadBytes the offset of the payload, relative to the header
/// @param keyBytes the size of the volume key
/// @param digest the digest that identifies the volume key
/// @param digestSalt the digest's salt
/// @param digestRounds the digest's iteration count
/// @param uuid the volume's UUID
/// @param slots the eight key slots
public record LuksHeader(
        CipherSpec cipher,
        String hash,
        long payloadBytes,
        int keyBytes,
        ByteBuffer digest,
        ByteBuffer digestSalt,
        long digestRounds,
        String uuid,
        List<Slot> slots) {
    /// The size of the encoded header.
    public static final int BYTES = 592;

    static final int SLOTS = 8;
    static final int STRIPES = 4000;
    static final int DIGEST_BYTES = 20;
    static final int SALT_BYTES = 32;

    private static final int VERSION = 1;
    private static final int NAME_BYTES = 32;
    private static final int UUID_BYTES = 40;
    private static final int ACTIVE = 0x00ac71f3;
    private static final int FREE = 0x0000dead;

    /// Takes a few minutes. Bounded because eight slots may be tried and the derivation cannot be
    /// interrupted.
    static final long ROUNDS_MAX = 1 << 28;

    private static final byte[] MAGIC = {'L', 'U', 'K', 'S', (byte) 0xba, (byte) 0xbe};

    /// A key slot.
    ///
    /// @param active whether it holds a key
    /// @param rounds the PBKDF2 iteration count
    /// @param salt the PBKDF2 salt
    /// @param offset the offset of the key material, relative to the header
    /// @param stripes the number of anti-forensic stripes
    public record Slot(boolean active, long rounds, ByteBuffer salt, long offset, int stripes) {}

    /// Parses and validates a header.
    ///
    /// @param volumeBytes the space available from the start of the header
    /// @param description prefixes every error message
    static LuksHeader parse(ByteBuffer bytes, long volumeBytes, String description) throws BlockException {
        Reader reader = new Reader(bytes, volumeBytes, description);
        return reader.read();
    }

    /// Returns a copy with one slot replaced.
    LuksHeader with(int number, Slot slot) {
        List<Slot> changed = new ArrayList<>(slots);
        changed.set(number, slot);
        return new LuksHeader(cipher, hash, payloadBytes, keyBytes, digest, digestSalt, digestRounds, uuid, changed);
    }

    ByteBuffer encode() {
        ByteBuffer out = ByteBuffer.allocate(BYTES);
        out.put(MAGIC).putShort((short) VERSION);
        out.put(text(cipher.algorithm(), NAME_BYTES)).put(text(cipher.modeText(), NAME_BYTES));
        out.put(text(hash, NAME_BYTES));
        out.putInt((int) (payloadBytes / SECTOR_BYTES)).putInt(keyBytes);
        out.put(digest.duplicate()).put(digestSalt.duplicate()).putInt((int) digestRounds);
        out.put(text(uuid, UUID_BYTES));
        for (Slot slot : slots) {
            out.putInt(slot.active() ? ACTIVE : FREE).putInt((int) slot.rounds());
            out.put(slot.salt().duplicate());
            out.putInt((int) (slot.offset() / SECTOR_BYTES)).putInt(slot.stripes());
        }
        return out.flip();
    }

    private static byte[] text(String text, int bytes) {
        return ByteBuffer.allocate(bytes)
                .put(text.getBytes(StandardCharsets.US_ASCII))
                .array();
    }

    /// Parses the fields of a header.
    private record Reader(ByteBuffer bytes, long volumeBytes, String description) {
        LuksHeader read() throws BlockException {
            if (bytes.remaining() < BYTES || !MAGIC_TEXT.equals(latin(MAGIC.length))) {
                throw error(Kind.INVALID, "this is not a LUKS volume");
            }
            int version = bytes.getShort();
            require("version", String.valueOf(version), String.valueOf(VERSION));
            String algorithm = text(NAME_BYTES);
            String mode = text(NAME_BYTES);
            CipherSpec cipher = CipherSpec.parse(algorithm, mode);
            if (cipher == null) {
                throw unknown(
                        "cipher",
                        algorithm + "-" + mode,
                        "aes, serpent and twofish with xts, cbc and ecb, and cast5 with cbc and ecb");
            }
            String hash = text(NAME_BYTES).toLowerCase(Locale.ROOT);
            if (!Hashes.names().contains(hash)) {
                throw unknown(
                        "hash",
                        hash,
                        String.join(", ", Hashes.names().stream().sorted().toList()));
            }
            long payload = sectors();
            int keyBytes = bytes.getInt();
            if (!cipher.keyBytes().contains(keyBytes)) {
                throw error(
                        Kind.CORRUPT,
                        "key-bytes is %s; allowed values: %s"
                                .formatted(Integer.toUnsignedString(keyBytes), cipher.keyBytes()));
            }
            if (payload < BYTES || payload > volumeBytes) {
                throw error(
                        Kind.CORRUPT,
                        "payload-offset is %d bytes, but the volume has only %d".formatted(payload, volumeBytes));
            }
            ByteBuffer digest = ByteBuffer.wrap(take(DIGEST_BYTES));
            ByteBuffer salt = ByteBuffer.wrap(take(SALT_BYTES));
            long rounds = rounds("mk-digest-iter");
            String uuid = text(UUID_BYTES);
            List<Slot> slots = new ArrayList<>();
            while (slots.size() < SLOTS) {
                slots.add(slot(slots.size(), keyBytes, payload));
            }
            return new LuksHeader(cipher, hash, payload, keyBytes, digest, salt, rounds, uuid, slots);
        }

        private static final String MAGIC_TEXT = new String(MAGIC, StandardCharsets.ISO_8859_1);

        private Slot slot(int number, int keyBytes, long payload) throws BlockException {
            boolean active = bytes.getInt() == ACTIVE;
            long rounds = active ? rounds("iterations") : Integer.toUnsignedLong(bytes.getInt());
            Slot slot = new Slot(active, rounds, ByteBuffer.wrap(take(SALT_BYTES)), sectors(), bytes.getInt());
            boolean fits = slot.stripes() == STRIPES
                    && slot.offset() >= BYTES
                    && slot.offset() + (long) keyBytes * STRIPES <= payload;
            if (active && !fits) {
                throw error(
                        Kind.CORRUPT,
                        "the key material of slot %d, %s stripes at offset %d, does not end before the payload"
                                .formatted(number, Integer.toUnsignedString(slot.stripes()), slot.offset()));
            }
            return slot;
        }

        private long rounds(String field) throws BlockException {
            long rounds = Integer.toUnsignedLong(bytes.getInt());
            if (rounds < 1 || rounds > ROUNDS_MAX) {
                throw error(
                        Kind.CORRUPT, "%s is %d; the allowed range is 1 to %d".formatted(field, rounds, ROUNDS_MAX));
            }
            return rounds;
        }

        private long sectors() {
            return Integer.toUnsignedLong(bytes.getInt()) * SECTOR_BYTES;
        }

        private byte[] take(int count) {
            byte[] taken = new byte[count];
            bytes.get(taken);
            return taken;
        }

        private String latin(int count) {
            return new String(take(count), StandardCharsets.ISO_8859_1);
        }

        /// The text is untrusted and may be printed to a terminal.
        private String text(int count) {
            String text = latin(count);
            int end = text.indexOf(0);
            return (end < 0 ? text : text.substring(0, end)).replaceAll("[^ -~]", "?");
        }

        private void require(String what, String found, String known) throws BlockException {
            if (!found.equals(known)) {
                throw unknown(what, found, known);
            }
        }

        private BlockException unknown(String what, String found, String known) {
            return error(Kind.UNSUPPORTED, "its %s is '%s'; supported: %s".formatted(what, found, known));
        }

        private BlockException error(Kind kind, String reason) {
            return new BlockException(kind, "%s: LUKS header: %s".formatted(description, reason));
        }
    }
}
