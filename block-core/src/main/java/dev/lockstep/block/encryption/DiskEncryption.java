package dev.lockstep.block.encryption;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.block.luks.LuksHeader;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.raw.RawDevice;
import java.nio.ByteBuffer;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The LUKS layer between the clients of one disk on one host and the disk's copies. Thread-safe.
///
/// The stored disk is a LUKS 1 volume with a [ThinMark]. Its header is written in three durable steps: the mark, the
/// key slots, and the first sector. A marked disk whose first sector is blank has therefore never held data, and its
/// header is written again.
public final class DiskEncryption {
    /// By how many bytes the stored disk is larger than the client's. It keeps clusters and extents aligned.
    public static final int HEADER_BYTES = 2 << 20;

    /// A header, and the cipher that the key has unlocked in it.
    private record Unlocked(LuksHeader header, SectorCipher cipher) {}

    private final String name;
    private final EncryptionKey key;

    /// Orders the partial writes to a sector that arrive on different connections.
    private final RangeLock sectorLock = new RangeLock();

    /// Guards `unlocked`, and is held while the header is read or written.
    private final ReentrantLock unlocking = new ReentrantLock();

    private @Nullable Unlocked unlocked;

    /// Creates the layer of a disk, without I/O.
    ///
    /// @param name names the disk in errors
    public DiskEncryption(String name, EncryptionKey key) {
        this.name = name;
        this.key = key;
    }

    /// Fails if a disk that is about to be served without a key is encrypted. A guest's own LUKS volume passes.
    public static void requirePlain(Gate stored, String name) throws BlockException {
        if (ThinMark.isOn(stored)) {
            throw new BlockException(
                    Kind.DENIED, "cannot serve %s: it is encrypted. Pass its key with --key-file".formatted(name));
        }
    }

    /// Returns the client's disk, without I/O. Its first read or change runs [#unlock], and fails as that does.
    public LuksDevice layer(Gate stored) {
        return LuksDevice.thin(stored, HEADER_BYTES, () -> unlock(stored), sectorLock);
    }

    /// Returns the disk's cipher, after writing a header if the disk is blank. It fails as [#check] does.
    public SectorCipher unlock(Gate stored) throws BlockException {
        unlocking.lock();
        try {
            if (needsHeader(stored)) {
                ThinMark.put(stored);
                // That write has fenced the other hosts, one of which may have been faster.
                if (needsHeader(stored)) {
                    writeHeader(stored);
                }
            }
            return cipher(stored);
        } finally {
            unlocking.unlock();
        }
    }

    /// Fails if the key is wrong, or the disk has data that is not encrypted. It writes nothing.
    public void check(Gate stored) throws BlockException {
        unlocking.lock();
        try {
            if (!needsHeader(stored)) {
                SectorCipher _ = cipher(stored);
            }
        } finally {
            unlocking.unlock();
        }
    }

    /// Returns whether the disk is blank apart from an incomplete header, and fails if it cannot be encrypted.
    private boolean needsHeader(Gate stored) throws BlockException {
        if (stored.size() <= HEADER_BYTES) {
            throw new BlockException(
                    Kind.INVALID, "cannot encrypt %s: the header alone takes 2 MiB. Use a larger disk".formatted(name));
        }
        boolean isMarked = ThinMark.isOn(stored);
        ByteBuffer first = ByteBuffer.allocate(SECTOR_BYTES);
        stored.read(0, first);
        if (isMarked && !Zeroes.fill(first.flip())) {
            return false;
        }
        Gate rest = isMarked ? new Gate(RawDevice.window(stored, HEADER_BYTES, stored.size() - HEADER_BYTES)) : stored;
        if (!BlankCheck.isBlank(rest, /* needsProof= */ false)) {
            throw new BlockException(
                    Kind.DENIED,
                    ("cannot encrypt %s: it has data, which is not converted in place. Create a new disk with"
                                    + " --key-file, and copy the data with `lockstep img convert -n -O raw OLD_IMAGE NEW_URI`")
                            .formatted(name));
        }
        return true;
    }

    private void writeHeader(Gate stored) throws BlockException {
        ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES);
        try (MemoryDevice memory = new MemoryDevice(HEADER_BYTES)) {
            Gate draft = new Gate(memory);
            ThinMark.put(draft);
            LuksVolume _ = LuksVolume.create(draft, 0, key.slot(), HEADER_BYTES);
            draft.read(0, header);
        }
        // The other slots stay holes.
        int end = (int) LuksVolume.FIRST_SLOT_END;
        stored.write(SECTOR_BYTES, header.slice(SECTOR_BYTES, end - SECTOR_BYTES), WriteFlag.DURABLE);
        stored.write(0, header.slice(0, SECTOR_BYTES), WriteFlag.DURABLE);
    }

    /// Derives the cipher only if the header has changed, because that takes seconds for a typed password.
    private SectorCipher cipher(Gate stored) throws BlockException {
        LuksHeader header = LuksVolume.header(stored, 0);
        if (unlocked == null || !unlocked.header().equals(header)) {
            unlocked = new Unlocked(header, key.unlockDisk(stored, name));
        }
        return unlocked.cipher();
    }
}
