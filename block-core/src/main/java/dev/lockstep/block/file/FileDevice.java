package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.file.FileOptions.Discard;
import dev.lockstep.block.file.Iocb.Operation;
import dev.lockstep.block.graph.Claimable;
import dev.lockstep.block.graph.Reopenable;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.SharedAlignment;
import java.lang.foreign.Arena;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A regular file or a device of this host.
///
/// A length that is no multiple of 512 is rounded up: the bytes after the end of the file read as
/// zeroes, and writing there makes the file longer.
///
/// With `O_DIRECT` everything is a multiple of the device's alignment, buffers too; the gate sees
/// to that. The last block may reach beyond the end: what is written there is cut off.
public final class FileDevice implements BlockDevice, SharedAlignment, Resizable, Claimable, Reopenable {
    /// The most that is read on a thread that must not block: copying it takes some 100 us.
    private static final int READ_NOW_MAX_BYTES = 1 << 20;

    /// The most that is written on a thread that must not block. The page cache takes memory for it
    /// and locks the file meanwhile; copying this much takes some 50 us.
    private static final int WRITE_NOW_MAX_BYTES = 256 << 10;

    /// A page that is only partly written may have to be read first.
    private static final int PAGE_MASK = FileSpace.PAGE_BYTES - 1;

    private final String description;
    private final Path path;
    private final OpenFile file;
    private final FileSpace space;
    private final Transfers transfers;
    private final CacheMode cache;
    private final Capabilities capabilities;
    private final boolean canWriteNow;
    private final boolean usesNativeAio;
    private final IoPool pool = new IoPool();
    private final InlineReads inlineReads = new InlineReads();
    private final InlineWrites inlineWrites = new InlineWrites();
    private final Flusher flusher;
    private final RangeLock blockLock;

    /// Guards: growth, which must never make the file shorter.
    private final ReentrantLock growing = new ReentrantLock();

    private final AtomicBoolean closed = new AtomicBoolean();

    /// The size of a block device when it was opened or last resized. A smaller size is rejected.
    private volatile long requestedDeviceBytes;

    private FileDevice(String description, OpenFile file, FileOptions options) {
        this.description = description;
        this.file = file;
        requestedDeviceBytes = file.size();
        path = options.path();
        cache = options.cache();
        space = new FileSpace(this, file);
        transfers = new Transfers(this, file);
        blockLock = new RangeLock(file.alignment());
        // Past the page cache nothing is held back that a failed sync could lose.
        flusher = cache.direct() ? Flusher.retrying(this::sync) : new Flusher(this::sync);
        canWriteNow = !cache.direct() && !cache.writeThrough();
        usesNativeAio = cache.direct() && options.aio() != Aio.THREADS;
        boolean syncsItself = cache.writeThrough() || cache == CacheMode.UNSAFE;
        capabilities = new Capabilities(
                options.readOnly(),
                syncsItself ? Support.NATIVE : Support.EMULATED,
                Support.NATIVE,
                options.discard() == Discard.UNMAP ? Support.NATIVE : Support.NONE,
                file.alignment(),
                cache.direct(),
                Math.max(FileSpace.PAGE_BYTES, file.alignment()),
                true);
    }

    /// Opens a file that exists.
    ///
    /// @throws BlockException with one sentence for people that names the file and says what to do
    public static FileDevice open(FileOptions options) throws BlockException {
        return new FileDevice("file " + options.path(), FileOpener.open(options), options);
    }

    /// Makes a file of `length` bytes that takes no space yet, and opens it.
    ///
    /// @throws BlockException also if there is such a file
    public static FileDevice create(FileOptions options, long length) throws BlockException {
        FileOpener.create(options.path(), length);
        return open(options);
    }

    /// A device of `length` bytes in RAM, outside the Java heap, of which only what was written
    /// takes memory. Closing it releases that.
    ///
    /// @param name for people: `/proc/PID/fd` shows it
    public static FileDevice inMemory(String name, long length) throws BlockException {
        return new FileDevice(
                "RAM file " + name,
                FileOpener.inMemory(name, length),
                FileOptions.of(Path.of(name)).with(CacheMode.UNSAFE).with(Aio.THREADS));
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public long size() {
        return file.size();
    }

    /// The space that the file takes on its file system, in bytes.
    public long allocatedBytes() {
        return closed.get() ? 0 : Posix.stat(file.fd()).allocated();
    }

    @Override
    public Capabilities capabilities() {
        return capabilities;
    }

    @Override
    public RangeLock blockLock() {
        return blockLock;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        if (Thread.currentThread().isVirtual()
                && (readNow(offset, target) || natively(Operation.READ, offset, target))) {
            return;
        }
        this.<@Nullable Void>blocking(() -> {
            transfers.read(offset, target);
            return null;
        });
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        int count = target.remaining();
        if (usesNativeAio && !closed.get()) {
            return inlineReads.read(file.fd(), offset, target);
        }
        if (count > READ_NOW_MAX_BYTES || !target.isDirect() || closed.get()) {
            return false;
        }
        long address = Transfers.address(target);
        long got;
        if (file.inMemory()) {
            got = Posix.preadNow(file.fd(), address, count, offset);
        } else if (file.noWait()) {
            got = Posix.preadNoWaitNow(file.fd(), address, count, offset);
        } else {
            return false;
        }
        // Less than all: the rest is not cached, or the file ends. Both are rare.
        if (got != count) {
            return false;
        }
        target.position(target.limit());
        return true;
    }

    @Override
    public boolean lendNow(long offset, int length, PagePipe pipe) {
        return !cache.direct()
                && !closed.get()
                && (file.inMemory() || (file.noWait() && Posix.isCachedNow(file.fd(), offset, length)))
                && pipe.lend(file.fd(), offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        long end = offset + source.remaining();
        if (!writeAtOnce(offset, source) && !natively(Operation.WRITE, offset, source)) {
            slowly(() -> {
                transfers.write(end - source.remaining(), source);
                return null;
            });
        }
        if (end > size()) {
            slowly(this::cutLastBlock);
        }
        if (cache.writeThrough()) {
            flush();
        }
    }

    /// Past the page cache whole blocks are written, also the one that the disk ends in.
    private @Nullable Void cutLastBlock() throws BlockException {
        growing.lock();
        try {
            return truncate(size());
        } finally {
            growing.unlock();
        }
    }

    /// Writes on this virtual thread for as long as that does not wait: a large payload in pieces
    /// that stay in the core's cache, which spares the way to the pool and back.
    ///
    /// @return false if some of the source, or all of it, is still to be written
    private boolean writeAtOnce(long offset, ByteBuffer source) {
        if (!Thread.currentThread().isVirtual()) {
            return false;
        }
        int end = source.limit();
        for (long at = offset; source.position() < end; ) {
            int step = Math.min(WRITE_NOW_MAX_BYTES, end - source.position());
            source.limit(source.position() + step);
            boolean written = writeNow(at, source);
            source.limit(end);
            if (!written) {
                return false;
            }
            at += step;
        }
        return true;
    }

    /// Parks this virtual thread while the kernel reads or writes past the page cache.
    ///
    /// @return false if all of it is still to be done, by the blocking call: that copes with what
    ///     the kernel cannot do without waiting and with the file's end, and says what is wrong
    private boolean natively(Operation operation, long offset, ByteBuffer buffer) {
        if (!usesNativeAio || !Thread.currentThread().isVirtual() || !buffer.isDirect() || closed.get()) {
            return false;
        }
        NativeAio aio = NativeAio.shared();
        if (aio == null) {
            return false;
        }
        int count = buffer.remaining();
        inlineReads.begins();
        long done = aio.transfer(operation, file.fd(), Transfers.address(buffer), count, offset);
        inlineReads.ends();
        if (done != count) {
            return false;
        }
        buffer.position(buffer.limit());
        return true;
    }

    /// A write that was cut short answers false too: the blocking one that follows does it again
    /// and says what stopped it, a full disk for instance.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        int count = source.remaining();
        if (!canWriteNow || count > WRITE_NOW_MAX_BYTES || !source.isDirect() || closed.get()) {
            return false;
        }
        long done;
        if (file.inMemory()) {
            done = Posix.pwriteNow(file.fd(), Transfers.address(source), count, offset);
        } else if (((offset | count) & PAGE_MASK) == 0) {
            done = inlineWrites.write(file.fd(), null, Transfers.address(source), count, offset);
        } else {
            return false;
        }
        if (done != count) {
            return false;
        }
        source.position(source.limit());
        return true;
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) {
        if (!canWriteNow || closed.get()) {
            return 0;
        }
        if (file.inMemory()) {
            return pipe.store(file.fd(), offset, length);
        }
        return ((offset | length) & PAGE_MASK) == 0
                ? (int) Math.max(0, inlineWrites.write(file.fd(), pipe, 0, length, offset))
                : 0;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        boolean mayUnmap = flags.contains(WriteFlag.MAY_UNMAP);
        boolean fast = flags.contains(WriteFlag.FAST);
        slowly(() -> {
            if (file.device()) {
                zeroPages(offset, length, mayUnmap, fast);
            } else {
                space.zero(offset, length, mayUnmap, fast);
            }
            return null;
        });
        if (cache.writeThrough()) {
            flush();
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        slowly(() -> {
            space.discard(offset, length);
            return null;
        });
    }

    @Override
    public void flush() throws BlockException {
        if (cache != CacheMode.UNSAFE) {
            flusher.flush();
        }
    }

    /// Has the drive begin with what the next flush would wait for. That flush tells of failures.
    /// For platform threads: it waits while the drive's queue is full.
    public void startWriteback() {
        if (cache == CacheMode.WRITEBACK && !closed.get()) {
            int _ = Posix.startWriteback(file.fd());
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        boolean firstOnly = ExtentLimit.isFirstOnly();
        return space.isKnownData(offset, length)
                ? List.of(Extent.of(offset, length, Extent.Kind.DATA))
                : blocking(() -> space.extents(offset, length, firstOnly));
    }

    @Override
    public long remeasure() {
        if (!closed.get()) {
            file.remeasure();
        }
        return size();
    }

    @Override
    public void resize(long bytes) throws BlockException {
        if (file.device()) {
            adoptExtension(bytes);
            return;
        }
        if (bytes < 0 || bytes % OpenFile.SECTOR_BYTES != 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: cannot resize to %d bytes: the size must be a multiple of %d"
                            .formatted(description, bytes, OpenFile.SECTOR_BYTES));
        }
        if (file.inMemory() && bytes >= size()) {
            checkOpen();
            truncate(bytes);
        } else {
            slowly(() -> truncate(bytes));
        }
        file.end().set(bytes);
    }

    /// Resizes a block device that its volume manager has already extended. Volume managers round
    /// up, so the resulting size may exceed `bytes`.
    private void adoptExtension(long bytes) throws BlockException {
        checkOpen();
        long actual = file.currentLength();
        if (bytes > actual || bytes < requestedDeviceBytes) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: cannot resize a block device of %d bytes to %d bytes: %s"
                            .formatted(
                                    description,
                                    actual,
                                    bytes,
                                    bytes > actual ? "extend the volume first" : "it cannot shrink while it is open"));
        }
        requestedDeviceBytes = bytes;
        file.remeasure();
    }

    private @Nullable Void truncate(long bytes) throws BlockException {
        space.resized();
        int result = Posix.ftruncate(file.fd(), bytes);
        if (result < 0) {
            throw new BlockException(
                    Errno.kind(result), "%s: resize to %d bytes: %s".formatted(description, bytes, Errno.text(result)));
        }
        return null;
    }

    @Override
    public boolean growsWithStaleData() {
        return file.device();
    }

    @Override
    public void grow(long bytes) throws BlockException {
        growing.lock();
        try {
            if (bytes > size() && file.device()) {
                long _ = remeasure();
            }
            if (bytes > size()) {
                if (file.device()) {
                    throw new BlockException(
                            Kind.NO_SPACE,
                            "%s: the image needs %d bytes, but the device has only %d; extend the volume"
                                    .formatted(description, bytes, size()));
                }
                resize(bytes);
            }
        } finally {
            growing.unlock();
        }
    }

    @Override
    public boolean claim(Supplier<Claim> needed) throws BlockException {
        return file.lock().claim(needed);
    }

    /// Sets how the file system allocates this file, which must be empty.
    ///
    /// @param noCow whether to turn off copy-on-write, on a file system that has it
    /// @param extentBytes the extent size hint as an unsigned number, or 0 to leave it
    public void setLayout(boolean noCow, int extentBytes) throws BlockException {
        checkOpen();
        int result = noCow ? FileLayout.disableCow(file.fd()) : 0;
        String option = result < 0 ? "nocow" : "extent_size_hint";
        if (result >= 0 && extentBytes != 0) {
            result = FileLayout.setExtentSize(file.fd(), extentBytes);
        }
        if (result < 0) {
            throw new BlockException(
                    Errno.kind(result),
                    "cannot set %s on %s: %s. Omit the option".formatted(option, description, Errno.text(result)));
        }
    }

    @Override
    public Hold hold() throws BlockException {
        checkOpen();
        int copy = FdSets.copy(file.fd());
        if (copy < 0) {
            throw new BlockException(Errno.kind(copy), "%s: %s".formatted(description, Errno.text(copy)));
        }
        return new HeldFile(path.toString(), copy);
    }

    @Override
    public void close() {
        if (closed.compareAndSet(false, true)) {
            file.lock().close();
        }
    }

    @Override
    public String toString() {
        return description;
    }

    private @Nullable Void sync() throws BlockException {
        slowly(() -> {
            int result;
            do {
                result = Posix.fdatasync(file.fd());
            } while (Errno.EINTR.is(result));
            // A character device has nothing to synchronize, and says so.
            if (result < 0 && !(file.device() && Errno.EINVAL.is(result))) {
                throw new BlockException(
                        Errno.kind(result), "%s: flush: %s".formatted(description, Errno.text(result)));
            }
            return null;
        });
        return null;
    }

    /// A closed descriptor's number may by now be another file's.
    private void checkOpen() throws BlockException {
        if (closed.get()) {
            throw new BlockException(Kind.GONE, description + " is closed");
        }
    }

    /// Makes a call that may block.
    private <T extends @Nullable Object> T blocking(IoCall<T> call) throws BlockException {
        checkOpen();
        return pool.call(call);
    }

    /// Makes a call that may hold the file's lock in the kernel for long.
    private void slowly(IoCall<@Nullable Void> call) throws BlockException {
        inlineWrites.slowRequestBegins();
        try {
            blocking(call);
        } finally {
            inlineWrites.slowRequestEnds();
        }
    }

    /// Zeroes the whole pages of a range by telling the drive, and what is left by writing.
    private void zeroPages(long offset, long length, boolean mayUnmap, boolean fast) throws BlockException {
        long end = offset + length;
        long firstPage = Math.min((offset + PAGE_MASK) & ~PAGE_MASK, end);
        long lastPage = Math.max(end & ~PAGE_MASK, firstPage);
        if (firstPage < lastPage) {
            space.zero(firstPage, lastPage - firstPage, mayUnmap, fast);
        }
        try (Arena arena = Arena.ofConfined()) {
            long zeroes =
                    arena.allocate(FileSpace.PAGE_BYTES, FileSpace.PAGE_BYTES).address();
            transfers.writeFully(offset, zeroes, firstPage - offset);
            transfers.writeFully(lastPage, zeroes, end - lastPage);
        }
    }
}
