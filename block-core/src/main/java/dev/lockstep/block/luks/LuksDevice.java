package dev.lockstep.block.luks;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;

/// The decrypted view of a file from some offset on: the payload of a LUKS volume, or the whole file of
/// a qcow2 image, whose clusters are encrypted by host offset.
///
/// Every range is reported as data, because a hole in the file does not decrypt to zeroes.
public final class LuksDevice implements BlockDevice, Resizable {
    private final Gate file;
    private final long start;
    private final SectorCipher cipher;

    /// Guards: changes of `size`.
    private final ReentrantLock growing = new ReentrantLock();

    /// The end of the encrypted data. The file is larger while new space is being zeroed, or after that
    /// failed for lack of space.
    private volatile long size;

    private LuksDevice(Gate file, long start, SectorCipher cipher) {
        this.file = file;
        this.start = start;
        this.cipher = cipher;
        size = storedBytes();
    }

    /// Opens the payload of the LUKS volume at the start of `file`.
    ///
    /// @throws BlockException if there is no valid volume, or the password is wrong
    public static LuksDevice open(Gate file, byte[] password) throws BlockException {
        LuksVolume volume = LuksVolume.unlock(file, 0, password);
        return new LuksDevice(file, volume.header().payloadBytes(), volume.cipher());
    }

    /// Returns a view of a whole file, encrypted by sector number. Requests must be sector-aligned.
    public static LuksDevice whole(Gate file, SectorCipher cipher) {
        return new LuksDevice(file, 0, cipher);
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
        return (file.size() - start) & -SECTOR_BYTES;
    }

    @Override
    public Capabilities capabilities() {
        Capabilities below = file.capabilities();
        return new Capabilities(
                below.readOnly(),
                below.fua(),
                Support.NATIVE,
                Support.NONE,
                SECTOR_BYTES,
                false,
                below.preferredBlockSize(),
                below.sharedFlush());
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer read = target.duplicate();
        file.read(start + offset, target);
        decrypt(offset, read);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer read = target.duplicate();
        boolean done = file.readNow(start + offset, target);
        if (done) {
            decrypt(offset, read);
        }
        return done;
    }

    /// A partial sector at the end of the file cannot be decrypted.
    private void decrypt(long offset, ByteBuffer read) {
        read.limit(read.limit() - read.remaining() % SECTOR_BYTES);
        cipher.decrypt(offset, read);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int end = source.limit();
        ByteBuffer piece = CopyBuffers.take();
        try {
            for (long at = offset; source.position() < end; at += piece.limit()) {
                source.limit(Math.min(end, source.position() + piece.capacity()));
                cipher.encrypt(at, source, piece.clear());
                file.write(start + at, piece.flip(), flags);
            }
        } finally {
            CopyBuffers.giveBack(piece);
            source.limit(end);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        if (source.remaining() > CopyBuffers.BYTES) {
            return false;
        }
        ByteBuffer piece = CopyBuffers.take();
        try {
            cipher.encrypt(offset, source.duplicate(), piece);
            boolean done = file.writeNow(start + offset, piece.flip());
            if (done) {
                source.position(source.limit());
            }
            return done;
        } finally {
            CopyBuffers.giveBack(piece);
        }
    }

    /// Writes encrypted zeroes.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "zeroes are encrypted");
        }
        Set<WriteFlag> kept = flags.contains(WriteFlag.FUA) ? WriteFlag.DURABLE : WriteFlag.NONE;
        Zeroes.write(offset, length, (at, zeroes) -> write(at, zeroes, kept));
    }

    /// Does nothing, because a discarded range would decrypt to garbage.
    @Override
    public void discard(long offset, long length) {}

    @Override
    public void flush() throws BlockException {
        file.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) {
        return List.of(Extent.of(offset, length, Extent.Kind.DATA));
    }

    /// Returns the old size while a resize is in progress.
    @Override
    public long remeasure() {
        if (growing.tryLock()) {
            try {
                long before = file.size();
                size = file.remeasure() > before ? storedBytes() : size;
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

    /// Fills new space with encrypted zeroes.
    private void zeroUpTo(long end) throws BlockException {
        if (end > size) {
            zero(size, end - size, WriteFlag.NONE);
        }
        size = end;
    }

    @Override
    public void close() {}
}
