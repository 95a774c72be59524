package dev.lockstep.block.luks;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crypto.PasswordKey;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.crypto.SplitKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksHeader.Slot;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Edits the key slots of a volume. Each holds the volume key, encrypted with a password. A change is
/// durable when it returns, and a crash leaves the other slots intact.
public final class LuksSlots {
    static final long ROUNDS_MIN = 1000;

    private static final SecureRandom RANDOM = new SecureRandom();

    private final LuksVolume volume;

    /// Edits the slots of `volume`.
    public LuksSlots(LuksVolume volume) {
        this.volume = volume;
    }

    /// Adds a password.
    ///
    /// @param wanted the slot, or null for the first free one
    /// @param force whether an active slot may be overwritten
    /// @return the updated volume
    public LuksVolume activate(LuksLock lock, @Nullable Integer wanted, boolean force) throws BlockException {
        int number = wanted == null ? firstFree() : wanted;
        if (number < 0 || number >= LuksHeader.SLOTS) {
            throw invalid("slot %d does not exist; the slots are 0 to %d".formatted(number, LuksHeader.SLOTS - 1));
        }
        if (volume.header().slots().get(number).active() && !force) {
            throw invalid("slot %d is in use; remove its password first, or force the change".formatted(number));
        }
        return add(lock, number);
    }

    /// Removes passwords.
    ///
    /// @param password the one to remove, or null for any
    /// @param wanted the only slot to consider, or null for all
    /// @param force whether the last password may be removed, which makes the data unreadable
    /// @return the updated volume
    public LuksVolume deactivate(byte @Nullable [] password, @Nullable Integer wanted, boolean force)
            throws BlockException {
        List<Integer> gone = new ArrayList<>();
        int active = 0;
        for (int number = 0; number < LuksHeader.SLOTS; number++) {
            if (volume.header().slots().get(number).active()) {
                active++;
                boolean meant = wanted == null || wanted == number;
                if (meant && (password == null || isOf(number, password))) {
                    gone.add(number);
                }
            }
        }
        if (gone.isEmpty()) {
            throw invalid("no active slot matches");
        }
        if (gone.size() == active && !force) {
            throw invalid("removing the last password would make the image unreadable; add another one first");
        }
        LuksVolume left = volume;
        for (int number : gone) {
            left = new LuksSlots(left).remove(number);
        }
        return left;
    }

    /// Returns the first free slot, or fails if all are in use.
    public int firstFree() throws BlockException {
        for (int number = 0; number < LuksHeader.SLOTS; number++) {
            if (!volume.header().slots().get(number).active()) {
                return number;
            }
        }
        throw invalid("all %d slots are in use: remove a password first".formatted(LuksHeader.SLOTS));
    }

    private BlockException invalid(String reason) {
        return new BlockException(Kind.INVALID, "%s: %s".formatted(volume.file().description(), reason));
    }

    /// Stores the volume key in a slot, encrypted with a password.
    ///
    /// @return the updated volume
    public LuksVolume add(LuksLock lock, int number) throws BlockException {
        if (!lock.password().hasRemaining()) {
            throw invalid("the new password is empty, which would protect nothing; check the secret's file");
        }
        LuksHeader header = volume.header();
        Slot slot = new Slot(
                true,
                rounds(header.hash(), lock.effort()),
                salt(),
                header.slots().get(number).offset(),
                LuksHeader.STRIPES);
        byte[] spread = SplitKey.split(header.hash(), volume.keyBytes(), slot.stripes(), RANDOM);
        ByteBuffer whole = sectors(spread.length).put(0, spread);
        ByteBuffer locked = sectors(spread.length);
        cipher(header, slot, lock.bytes()).encrypt(0, whole, locked);
        return replace(number, slot, locked.flip());
    }

    /// Deactivates a slot and overwrites its key material.
    ///
    /// @return the updated volume
    public LuksVolume remove(int number) throws BlockException {
        LuksHeader header = volume.header();
        byte[] noise = new byte[header.keyBytes() * LuksHeader.STRIPES];
        RANDOM.nextBytes(noise);
        return replace(number, free(header.slots().get(number).offset()), ByteBuffer.wrap(noise));
    }

    private LuksVolume replace(int number, Slot slot, ByteBuffer material) throws BlockException {
        Gate file = volume.file();
        LuksHeader header = volume.header().with(number, slot);
        file.write(volume.offset() + slot.offset(), material, WriteFlag.NONE);
        file.flush();
        file.write(volume.offset(), header.encode(), WriteFlag.NONE);
        file.flush();
        return new LuksVolume(file, volume.offset(), header, volume.key());
    }

    /// Returns whether `password` unlocks slot `number`.
    public boolean isOf(int number, byte[] password) throws BlockException {
        LuksHeader header = volume.header();
        Slot slot = header.slots().get(number);
        return open(volume.file(), volume.offset(), header, slot, password).length > 0;
    }

    /// Returns the volume key, or an empty array if the slot is inactive or has another password.
    static byte[] open(Gate file, long offset, LuksHeader header, Slot slot, byte[] password) throws BlockException {
        if (!slot.active()) {
            return new byte[0];
        }
        int length = header.keyBytes() * slot.stripes();
        ByteBuffer spread = sectors(length);
        file.read(offset + slot.offset(), spread);
        cipher(header, slot, password).decrypt(0, spread.flip());
        byte[] split = new byte[length];
        spread.get(0, split);
        byte[] key = SplitKey.merge(header.hash(), split, slot.stripes());
        ByteBuffer digest = LuksVolume.digest(header.hash(), key, header.digestSalt(), header.digestRounds());
        return header.digest().equals(digest) ? key : new byte[0];
    }

    /// Allocates a buffer rounded up to whole sectors. The stripes of a 192-bit key do not fill the
    /// last one.
    private static ByteBuffer sectors(int bytes) {
        int sector = SECTOR_BYTES;
        return ByteBuffer.allocate(Math.ceilDiv(bytes, sector) * sector);
    }

    private static SectorCipher cipher(LuksHeader header, Slot slot, byte[] password) {
        return new SectorCipher(
                header.cipher(),
                PasswordKey.derive(header.hash(), password, slot.salt(), slot.rounds(), header.keyBytes()));
    }

    static Slot free(long offset) {
        return new Slot(false, 0, ByteBuffer.allocate(LuksHeader.SALT_BYTES), offset, LuksHeader.STRIPES);
    }

    static ByteBuffer salt() {
        byte[] salt = new byte[LuksHeader.SALT_BYTES];
        RANDOM.nextBytes(salt);
        return ByteBuffer.wrap(salt);
    }

    /// Returns the iteration count that takes `effort` on this host. Measures for about that long and
    /// uses the fastest run, to discount JIT warm-up and other load.
    private static long rounds(String hash, Duration effort) {
        ByteBuffer salt = salt();
        double best = 0;
        long tried = ROUNDS_MIN;
        for (long spent = 0; spent < effort.toNanos(); tried += tried / 2) {
            long start = System.nanoTime();
            byte[] _ = PasswordKey.derive(hash, new byte[1], salt, tried, 2 * salt.capacity());
            long taken = Math.max(1, System.nanoTime() - start);
            best = Math.max(best, (double) tried / taken);
            spent += taken;
        }
        return Math.clamp((long) (best * effort.toNanos()), ROUNDS_MIN, LuksHeader.ROUNDS_MAX);
    }
}
