package dev.lockstep.block.luks;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.BufferPool;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.SharedAlignment;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The decrypted view of a file from some offset on: the payload of a LUKS volume, or the whole file of
/// a qcow2 image, whose clusters are encrypted by host offset.
///
/// Every range is reported as data, because a hole in the file does not decrypt to zeroes. The exception is a volume
/// with a [ThinMark]. There a sector of zeroes stands for itself, so that holes, trims and block status pass through.
public final class LuksDevice implements BlockDevice, Resizable, SharedAlignment {
    /// Provides the cipher at the first blocking request. If it fails, the request fails and the next one tries again.
    public interface Unlocker {
        /// Returns the cipher of the payload. It may block.
        SectorCipher unlock() throws BlockException;
    }

    /// The largest write to the file, in bytes. Each one is a round trip if the file is replicated.
    private static final int PIECE_BYTES = 2 << 20;

    private final Gate file;
    private final long start;
    private final boolean isThin;
    private final Unlocker unlocker;
    private final RangeLock sectorLock;

    /// Null until the volume is unlocked. No request reads or changes the payload before that.
    private volatile @Nullable SectorCipher unlocked;

    /// Guards: changes of `size`.
    private final ReentrantLock growing = new ReentrantLock();

    /// The end of the encrypted data. The file is larger while new space is being zeroed, or after that
    /// failed for lack of space.
    private volatile long size;

    private LuksDevice(Gate file, long start, boolean isThin, SectorCipher cipher) {
        this(file, start, isThin, () -> cipher, new RangeLock());
        unlocked = cipher;
    }

    private LuksDevice(Gate file, long start, boolean isThin, Unlocker unlocker, RangeLock sectorLock) {
        this.file = file;
        this.start = start;
        this.isThin = isThin;
        this.unlocker = unlocker;
        this.sectorLock = sectorLock;
        size = storedBytes();
    }

    /// Opens the payload of the LUKS volume at the start of `file`.
    ///
    /// @throws BlockException if there is no valid volume, or the password is wrong
    public static LuksDevice open(Gate file, byte[] password) throws BlockException {
        LuksVolume volume = LuksVolume.unlock(file, 0, password);
        return new LuksDevice(file, volume.header().payloadBytes(), ThinMark.isOn(file), volume.cipher());
    }

    /// Returns a view of a whole file, encrypted by sector number. Requests must be sector-aligned.
    public static LuksDevice whole(Gate file, SectorCipher cipher) {
        return new LuksDevice(file, 0, /* isThin= */ false, cipher);
    }

    /// Returns the payload of a volume with a [ThinMark], without I/O.
    ///
    /// @param sectorLock is shared by all devices of this process for the volume
    public static LuksDevice thin(Gate file, long start, Unlocker unlocker, RangeLock sectorLock) {
        return new LuksDevice(file, start, /* isThin= */ true, unlocker, sectorLock);
    }

    private SectorCipher unlock() throws BlockException {
        SectorCipher cipher = unlocked;
        if (cipher == null) {
            cipher = unlocker.unlock();
            unlocked = cipher;
        }
        return cipher;
    }

    @Override
    public RangeLock blockLock() {
        return sectorLock;
    }

    @Override
    public boolean encrypts() {
        return true;
    }

    @Override
    public String description() {
        return file.description();
    }

    @Override
    public long size() {
        return size;
    }

    private long storedBytes() {
        return Math.max(file.size() - start, 0) & -SECTOR_BYTES;
    }

    @Override
    public Capabilities capabilities() {
        Capabilities below = file.capabilities();
        return new Capabilities(
                below.readOnly(),
                below.fua(),
                Support.NATIVE,
                isThin ? below.discard() : Support.NONE,
                SECTOR_BYTES,
                false,
                below.preferredBlockSize(),
                below.sharedFlush());
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        SectorCipher cipher = unlock();
        ByteBuffer read = target.slice();
        file.read(start + offset, target);
        decrypt(cipher, offset, read);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        SectorCipher cipher = unlocked;
        ByteBuffer read = target.slice();
        if (cipher == null || !file.readNow(start + offset, target)) {
            return false;
        }
        decrypt(cipher, offset, read);
        return true;
    }

    /// Decrypts each run of sectors that are not holes. A partial sector at the end of the file cannot be decrypted.
    private void decrypt(SectorCipher cipher, long offset, ByteBuffer read) {
        int end = read.limit() & -SECTOR_BYTES;
        int run = 0;
        for (int at = 0; at <= end; at += SECTOR_BYTES) {
            if (at == end || (isThin && Zeroes.fill(read, at, SECTOR_BYTES))) {
                if (at > run) {
                    cipher.decrypt(offset + run, read.slice(run, at - run));
                }
                run = at + SECTOR_BYTES;
            }
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        SectorCipher cipher = unlock();
        int end = source.limit();
        ByteBuffer piece = BufferPool.SHARED.take(Math.min(source.remaining(), PIECE_BYTES));
        try {
            for (long at = offset; source.position() < end; at += piece.limit()) {
                source.limit(Math.min(end, source.position() + piece.capacity()));
                cipher.encrypt(at, source, piece.clear());
                file.write(start + at, piece.flip(), flags);
            }
        } finally {
            BufferPool.SHARED.release(piece);
            source.limit(end);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        ByteBuffer piece = encryptNow(offset, source);
        if (piece == null) {
            return false;
        }
        try {
            boolean done = file.writeNow(start + offset, piece);
            if (done) {
                source.position(source.limit());
            }
            return done;
        } finally {
            BufferPool.SHARED.release(piece);
        }
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        ByteBuffer piece = encryptNow(offset, source);
        if (piece == null) {
            return null;
        }
        Pending started = file.startWriteNow(record, start + offset, piece);
        if (started == null) {
            BufferPool.SHARED.release(piece);
            return null;
        }
        return started.andFinally(() -> BufferPool.SHARED.release(piece));
    }

    /// Returns the cipher text in a buffer of the shared pool, or null if an event loop should not compute it.
    private @Nullable ByteBuffer encryptNow(long offset, ByteBuffer source) {
        SectorCipher cipher = unlocked;
        if (cipher == null || source.remaining() > CopyBuffers.BYTES) {
            return null;
        }
        ByteBuffer piece = BufferPool.SHARED.take(source.remaining());
        cipher.encrypt(offset, source.duplicate(), piece);
        return piece.flip();
    }

    /// Writes encrypted zeroes, unless the volume is thin and the caller does not ask for allocation.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (isThin && (flags.contains(WriteFlag.MAY_UNMAP) || flags.contains(WriteFlag.KEEP_ALLOCATION))) {
            SectorCipher _ = unlock();
            file.zero(start + offset, length, flags);
            return;
        }
        if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "zeroes are encrypted");
        }
        Set<WriteFlag> kept = flags.contains(WriteFlag.FUA) ? WriteFlag.DURABLE : WriteFlag.NONE;
        Zeroes.write(offset, length, (at, zeroes) -> write(at, zeroes, kept));
    }

    /// Does nothing unless the volume is thin, because a discarded range would decrypt to garbage.
    @Override
    public void discard(long offset, long length) throws BlockException {
        if (isThin) {
            SectorCipher _ = unlock();
            file.discard(start + offset, length);
        }
    }

    @Override
    public void flush() throws BlockException {
        file.flush();
    }

    @Override
    public boolean flushNow() {
        return file.flushNow();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        if (!isThin) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }
        return file.extents(start + offset, length).stream()
                .map(it -> Extent.of(it.offset() - start, it.length(), it.kind()))
                .toList();
    }

    /// Returns the old size while a resize is in progress.
    @Override
    public long remeasure() {
        if (growing.tryLock()) {
            try {
                long before = file.size();
                size = file.remeasure() > before || isThin ? storedBytes() : size;
            } finally {
                growing.unlock();
            }
        }
        return size;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        growing.lock();
        try {
            file.resize(start + bytes);
            try {
                zeroUpTo(bytes);
            } catch (BlockException e) {
                // The file's size is the disk's at the next open, where the rest would decrypt to garbage.
                boolean _ = HostFile.ofData(file).cut(start + size);
                throw e;
            }
        } finally {
            growing.unlock();
        }
    }

    @Override
    public boolean growsWithStaleData() {
        return file.growsWithStaleData();
    }

    @Override
    public void grow(long bytes) throws BlockException {
        long end = (bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES;
        growing.lock();
        try {
            if (end > size) {
                file.grow(start + end);
                zeroUpTo(end);
            }
        } finally {
            growing.unlock();
        }
    }

    /// Makes new space read as zeroes.
    private void zeroUpTo(long end) throws BlockException {
        if (end > size) {
            zero(size, end - size, WriteFlag.UNMAP);
        }
        size = end;
    }

    @Override
    public void close() {}
}
