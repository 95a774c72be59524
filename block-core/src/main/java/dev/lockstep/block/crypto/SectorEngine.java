package dev.lockstep.block.crypto;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.nio.ByteOrder;
import java.util.Arrays;

/// One thread's working state: a buffer of sectors that are encrypted or decrypted in place.
abstract sealed class SectorEngine {
    /// Small enough to stay in the processor's cache between the steps.
    static final int PIECE_BYTES = 16 << 10;

    private static final int SECTORS = PIECE_BYTES / SECTOR_BYTES;

    private static final VarHandle WORDS = MethodHandles.byteArrayViewVarHandle(long[].class, ByteOrder.LITTLE_ENDIAN);

    final byte[] piece = new byte[PIECE_BYTES];

    /// The tweaks or IVs that are XORed into the buffer.
    final byte[] mixed = new byte[PIECE_BYTES];

    final Blocks data;
    private final Starts starts;

    private SectorEngine(Blocks data, Starts starts) {
        this.data = data;
        this.starts = starts;
    }

    static SectorEngine of(CipherSpec spec, byte[] key, boolean encrypt) {
        int half = spec.isXts() ? key.length / 2 : key.length;
        byte[] first = Arrays.copyOf(key, half);
        Blocks data = Blocks.of(spec.algorithm(), first, encrypt);
        Starts starts = Starts.of(spec, first);
        return switch (spec.mode()) {
            case "xts" -> {
                byte[] second = Arrays.copyOfRange(key, half, key.length);
                yield new Xts(data, starts, Blocks.of(spec.algorithm(), second, true));
            }
            case "cbc" -> new Chained(data, starts, encrypt);
            default -> new Single(data, starts);
        };
    }

    /// Encrypts or decrypts whole sectors of the buffer.
    ///
    /// @param sector the number of the first one
    abstract void crypt(long sector, int length);

    /// Writes the IVs of consecutive sectors to `target`.
    final void fillStarts(long sector, int sectors, byte[] target) {
        for (int index = 0; index < sectors; index++) {
            starts.put(sector + index, target, index * data.bytes());
        }
    }

    final void mix(int length) {
        xor(piece, mixed, length);
    }

    /// XORs the first `length` bytes of `other` into `target`, eight at a time.
    static void xor(byte[] target, byte[] other, int length) {
        for (int at = 0; at < length; at += Long.BYTES) {
            WORDS.set(target, at, (long) WORDS.get(target, at) ^ (long) WORDS.get(other, at));
        }
    }

    /// An IV generator.
    private interface Starts {
        void put(long sector, byte[] target, int at);

        static Starts of(CipherSpec spec, byte[] key) {
            Starts plain = (sector, target, at) -> {
                long narrow = spec.start().equals("plain") ? sector & 0xffff_ffffL : sector;
                WORDS.set(target, at, narrow);
                Arrays.fill(target, at + 8, at + (spec.isNarrow() ? 8 : 16), (byte) 0);
            };
            if (spec.startHash().isEmpty()) {
                return plain;
            }
            byte[] salt = Hashes.digest(spec.startHash()).digest(key);
            Blocks hiding = Blocks.of(spec.algorithm(), salt, true);
            return (sector, target, at) -> {
                plain.put(sector, target, at);
                hiding.apply(target, at, hiding.bytes());
            };
        }
    }

    /// XTS (IEEE 1619).
    private static final class Xts extends SectorEngine {
        private static final int BLOCK_BYTES = 16;

        private final byte[] first = new byte[SECTORS * BLOCK_BYTES];
        private final Blocks tweak;

        Xts(Blocks data, Starts starts, Blocks tweak) {
            super(data, starts);
            this.tweak = tweak;
        }

        @Override
        void crypt(long sector, int length) {
            fillTweaks(sector, length);
            mix(length);
            data.apply(piece, 0, length);
            mix(length);
        }

        /// A sector's first tweak is its encrypted IV. Each further one is the previous one multiplied
        /// by x in GF(2^128).
        private void fillTweaks(long sector, int length) {
            int sectors = length / SECTOR_BYTES;
            fillStarts(sector, sectors, first);
            tweak.apply(first, 0, sectors * BLOCK_BYTES);
            for (int index = 0; index < sectors; index++) {
                long low = (long) WORDS.get(first, index * BLOCK_BYTES);
                long high = (long) WORDS.get(first, index * BLOCK_BYTES + Long.BYTES);
                int end = (index + 1) * SECTOR_BYTES;
                for (int at = index * SECTOR_BYTES; at < end; at += BLOCK_BYTES) {
                    WORDS.set(mixed, at, low);
                    WORDS.set(mixed, at + Long.BYTES, high);
                    long carry = high >> 63 & 0x87;
                    high = high << 1 | low >>> 63;
                    low = low << 1 ^ carry;
                }
            }
        }
    }

    /// CBC: each block is XORed with the previous ciphertext block.
    private static final class Chained extends SectorEngine {
        private final byte[] first = new byte[SECTORS * 16];
        private final boolean encrypt;

        Chained(Blocks data, Starts starts, boolean encrypt) {
            super(data, starts);
            this.encrypt = encrypt;
        }

        @Override
        void crypt(long sector, int length) {
            int block = data.bytes();
            fillStarts(sector, length / SECTOR_BYTES, first);
            if (!encrypt) {
                System.arraycopy(piece, 0, mixed, block, length - block);
                fillFirst(length);
                data.apply(piece, 0, length);
                mix(length);
                return;
            }
            for (int at = 0; at < length; at += block) {
                boolean begins = at % SECTOR_BYTES == 0;
                byte[] before = begins ? first : piece;
                int from = begins ? at / SECTOR_BYTES * block : at - block;
                for (int index = 0; index < block; index++) {
                    piece[at + index] ^= before[from + index];
                }
                data.apply(piece, at, block);
            }
        }

        private void fillFirst(int length) {
            int block = data.bytes();
            for (int at = 0; at < length; at += SECTOR_BYTES) {
                System.arraycopy(first, at / SECTOR_BYTES * block, mixed, at, block);
            }
        }
    }

    /// ECB: equal plaintext blocks give equal ciphertext blocks.
    private static final class Single extends SectorEngine {
        Single(Blocks data, Starts starts) {
            super(data, starts);
        }

        @Override
        void crypt(long sector, int length) {
            data.apply(piece, 0, length);
        }
    }
}
