package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.file.FileOptions.Discard;
import dev.lockstep.block.file.Iocb.Operation;
import dev.lockstep.block.graph.Claimable;
import dev.lockstep.block.graph.Reopenable;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.SharedAlignment;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A regular file or a block device on this host.
///
/// The size is the file's length rounded up to a multiple of 512. The padding reads as zeroes, and
/// writing to it extends the file.
///
/// With `O_DIRECT`, the gate aligns offsets, lengths and buffers. The last block may extend past
/// the end, and the excess is truncated after a write.
public final class FileDevice implements BlockDevice, SharedAlignment, Resizable, Claimable, Reopenable {
    /// The largest write on a thread that must not block. It allocates page cache and holds the
    /// inode lock; copying takes about 50 us.
    private static final int WRITE_NOW_MAX_BYTES = 256 << 10;

    /// A page that is only partly written may have to be read first.
    private static final int PAGE_MASK = FileSpace.PAGE_BYTES - 1;

    private final String description;
    private final Path path;
    private final OpenFile file;
    private final FileSpace space;
    final TruncationGuard guard;
    private final FileResizer resizer;
    private final Transfers transfers;
    private final CachedReads cachedReads;
    private final CacheMode cache;
    private final Capabilities capabilities;
    private final boolean canWriteNow;
    private final boolean usesNativeAio;
    private final boolean isExclusive = ExclusiveDevices.claimsOnOpen();
    private final IoPool pool = new IoPool();
    private final InlineReads inlineReads = new InlineReads();
    private final InlineWrites inlineWrites = new InlineWrites();
    private final DirectWrites directWrites = new DirectWrites(inlineWrites);
    private final FileSync syncs;
    private final Flusher flusher;
    private final RangeLock blockLock;
    private final AtomicBoolean closed = new AtomicBoolean();

    private FileDevice(String description, OpenFile file, FileOptions options) {
        this.description = description;
        this.file = file;
        path = options.path();
        cache = options.cache();
        space = new FileSpace(this, file);
        guard = new TruncationGuard(this, file);
        resizer = new FileResizer(this, file, space, guard);
        transfers = new Transfers(this, file, guard);
        cachedReads = new CachedReads(file);
        syncs = new FileSync(this, file, options);
        blockLock = new RangeLock(file.alignment());
        // A failure is permanent with direct I/O too: the drive's own cache may have lost the writes.
        flusher = new Flusher(this::sync);
        canWriteNow = !cache.direct() && !cache.writeThrough();
        usesNativeAio = cache.direct() && options.aio() != Aio.THREADS && !Simulation.isActive();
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

    /// Opens an existing file.
    ///
    /// @throws BlockException with a message that names the file, the cause and the remedy
    public static FileDevice open(FileOptions options) throws BlockException {
        return Simulation.track(new FileDevice("file " + options.path(), FileOpener.open(options), options));
    }

    /// Creates a sparse file of `length` bytes with mode 0600, and opens it.
    ///
    /// @throws BlockException also if the file exists
    public static FileDevice create(FileOptions options, long length) throws BlockException {
        FileCalls.run(() -> FileOpener.create(options.path(), length));
        return open(options);
    }

    /// Creates a sparse file of `length` bytes that never has a name (`O_TMPFILE`), and is never synced.
    public static FileDevice unnamed(Path directory, long length) throws BlockException {
        return new FileDevice(
                "temporary file in " + directory,
                FileCalls.call(() -> FileOpener.unnamed(directory, length)),
                FileOptions.of(directory).with(CacheMode.UNSAFE));
    }

    /// Creates a sparse device of `length` bytes in RAM, outside the Java heap. Closing it frees
    /// the memory.
    ///
    /// @param name appears in messages and in `/proc/PID/fd`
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

    /// The space that the file takes on its file system, in bytes; -1 if the file system has failed.
    public long allocatedBytes() {
        return closed.get() ? 0 : file.allocatedBytes();
    }

    /// Returns a block device's logical sector size in bytes, or 0 for any other file.
    public int sectorBytes() {
        return file.device() && !closed.get() ? (int) Math.max(0, Posix.ioctlNumber(file.fd(), Posix.BLKSSZGET)) : 0;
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
        int count = target.remaining();
        boolean uncached = bypassesCache();
        if (uncached
                || !Thread.currentThread().isVirtual()
                || !(readCached(offset, target) || transferWithAio(Operation.READ, offset, target))) {
            this.<@Nullable Void>blocking(() -> {
                if (!uncached || !transfers.readUncached(offset, target)) {
                    transfers.read(offset, target);
                }
                return null;
            });
            syncs.checkReadable(offset, count);
        }
        if (!guard.wasReadable(offset + count)) {
            throw guard.failure();
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        int position = target.position();
        if (!bypassesCache() && readCached(offset, target) && guard.wasReadable(offset + target.limit() - position)) {
            return true;
        }
        target.position(position);
        return false;
    }

    private boolean bypassesCache() {
        return PageCache.isBypassed() && !cache.direct() && !file.inMemory();
    }

    private boolean readCached(long offset, ByteBuffer target) {
        int count = target.remaining();
        if (usesNativeAio && !closed.get()) {
            return inlineReads.read(file.fd(), offset, target);
        }
        if (closed.get()
                || !cachedReads.read(offset, target, !inlineWrites.hasSlowRequests())
                || syncs.mayBeLost(offset, count)) {
            return false;
        }
        target.position(target.limit());
        return true;
    }

    @Override
    public boolean spliceReadNow(long offset, int length, PagePipe pipe) {
        return !cache.direct()
                && !guard.isEnabled()
                && !closed.get()
                && !syncs.mayBeLost(offset, length)
                && (file.inMemory() || (file.noWait() && Posix.isCachedNow(file.fd(), offset, length)))
                && pipe.spliceFrom(file.fd(), offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        long end = offset + source.remaining();
        checkOpen();
        guard.change(end, () -> {
            if (!writeInline(offset, source) && !transferWithAio(Operation.WRITE, offset, source)) {
                blockingWithInodeLock(() -> {
                    transfers.write(end - source.remaining(), source);
                    return null;
                });
                syncs.wrote(offset, end - offset);
            }
            return null;
        });
        if (end > size()) {
            blockingWithInodeLock(resizer::truncateLastBlock);
        }
        if (cache.writeThrough()) {
            flush();
        }
    }

    /// Writes on this virtual thread as long as that does not block, which avoids two thread
    /// switches. A large payload is split into pieces that fit the CPU cache.
    ///
    /// @return false if part or all of the source remains to be written
    private boolean writeInline(long offset, ByteBuffer source) {
        if (!Thread.currentThread().isVirtual()) {
            return false;
        }
        int end = source.limit();
        for (long at = offset; source.position() < end; ) {
            int step = Math.min(WRITE_NOW_MAX_BYTES, end - source.position());
            source.limit(source.position() + step);
            boolean written = writeCached(at, source) || (source.limit() == end && writeOnWorker(at, source));
            source.limit(end);
            if (!written) {
                return false;
            }
            at += step;
        }
        return true;
    }

    private boolean writeOnWorker(long offset, ByteBuffer source) {
        return isCacheable(offset, source)
                && !Simulation.isActive()
                && inlineWrites.runOnWorker(() -> writeCached(offset, source));
    }

    /// Submits a direct request with native AIO and parks this virtual thread until it completes.
    ///
    /// @return false if the caller must repeat the whole request with a blocking call, which
    ///     handles requests that would wait and the end of the file, and reports errors
    private boolean transferWithAio(Operation operation, long offset, ByteBuffer buffer) {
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

    /// Also returns false after a short write. The blocking write then repeats it and reports the
    /// cause, such as a full disk.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        long end = offset + source.remaining();
        if (closed.get() || !guard.beginChange(end)) {
            return false;
        }
        int position = source.position();
        boolean written = writeCached(offset, source);
        if (guard.endChange(written ? end : TruncationGuard.UNKNOWN_END) && written) {
            return true;
        }
        source.position(position);
        return false;
    }

    /// Starts a direct write within the file. If that fails, the blocking write repeats it and reports the cause.
    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        long end = offset + source.remaining();
        boolean isDirect = usesNativeAio && !cache.writeThrough() && source.isDirect() && NativeAio.shared() != null;
        // Linux makes a write wait for the others if it extends the file, or covers a part of a block.
        boolean isParallel = end <= size() && ((offset | end) & PAGE_MASK) == 0;
        boolean isPrompt = isDirect && isParallel && inlineWrites.allowsWriteAt(System.nanoTime());
        if (!isPrompt || closed.get() || !guard.beginChange(end)) {
            return null;
        }
        Completion<Boolean> written = directWrites.start(record, file.fd(), offset, source);
        return () -> {
            boolean isWritten = written.await();
            if (!guard.endChange(isWritten ? end : TruncationGuard.UNKNOWN_END) || !isWritten) {
                write(offset, source.duplicate(), WriteFlag.NONE);
            }
        };
    }

    /// Whether the page cache can take a write without a read.
    private boolean isCacheable(long offset, ByteBuffer source) {
        int count = source.remaining();
        return canWriteNow
                && count <= WRITE_NOW_MAX_BYTES
                && source.isDirect()
                && (file.inMemory() || ((offset | count) & PAGE_MASK) == 0);
    }

    private boolean writeCached(long offset, ByteBuffer source) {
        if (!isCacheable(offset, source) || closed.get()) {
            return false;
        }
        int count = source.remaining();
        long done = file.inMemory()
                ? Posix.pwriteNow(file.fd(), Transfers.address(source), count, offset)
                : inlineWrites.write(file.fd(), null, Transfers.address(source), count, offset);
        if (done != count) {
            return false;
        }
        syncs.wrote(offset, count);
        source.position(source.limit());
        return true;
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) {
        if (!canWriteNow || guard.isEnabled() || closed.get()) {
            return 0;
        }
        if (file.inMemory()) {
            return pipe.store(file.fd(), offset, length);
        }
        int stored = ((offset | length) & PAGE_MASK) == 0
                ? (int) Math.max(0, inlineWrites.write(file.fd(), pipe, 0, length, offset))
                : 0;
        syncs.wrote(offset, stored);
        return stored;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        boolean mayUnmap = flags.contains(WriteFlag.MAY_UNMAP);
        boolean fast = flags.contains(WriteFlag.FAST);
        blockingWithInodeLock(() -> {
            guard.check();
            if (space.needsWholePages(offset, length)) {
                space.zeroPages(transfers, offset, length, mayUnmap, fast);
            } else {
                space.zero(offset, length, mayUnmap, fast);
            }
            return null;
        });
        syncs.wrote(offset, length);
        if (cache.writeThrough()) {
            flush();
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        blockingWithInodeLock(() -> {
            guard.check();
            space.discard(offset, length);
            return null;
        });
    }

    @Override
    public void flush() throws BlockException {
        if (cache != CacheMode.UNSAFE) {
            flusher.flush();
        }
        if (!closed.get()) {
            guard.checkFlush();
        }
    }

    int descriptor() {
        return file.fd();
    }

    void measureForGuard() {
        boolean _ = closed.get() || guard.isIntact();
    }

    /// Starts write-back of the dirty pages; the next flush reports any error. Blocks while the
    /// drive's queue is full, so call it on a platform thread.
    public void startWriteback() {
        if (cache == CacheMode.WRITEBACK && !closed.get()) {
            int _ = Posix.startWriteback(file.fd());
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        boolean firstOnly = ExtentLimit.isFirstOnly();
        List<Extent> allData = List.of(Extent.of(offset, length, Extent.Kind.DATA));
        if (space.isKnownData(offset, length) || syncs.mayBeLost(offset, length)) {
            return allData;
        }
        List<Extent> extents = blocking(() -> space.extents(offset, length, firstOnly));
        return guard.isIntact() ? extents : allData;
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
        resizer.resize(bytes);
    }

    @Override
    public boolean growsWithStaleData() {
        return file.device();
    }

    @Override
    public void grow(long bytes) throws BlockException {
        resizer.grow(bytes);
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
        int result = noCow ? FileCalls.call(() -> FileLayout.disableCow(file.fd())) : 0;
        String option = result < 0 ? "nocow" : "extent_size_hint";
        if (result >= 0 && extentBytes != 0) {
            result = FileCalls.call(() -> FileLayout.setExtentSize(file.fd(), extentBytes));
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
        return new HeldFile(path.toString(), copy, isExclusive);
    }

    /// Closes the file.
    ///
    /// @throws BlockException if that reports lost writes, as NFS does
    @Override
    public void close() throws BlockException {
        if (closed.compareAndSet(false, true)) {
            syncs.close();
        }
    }

    @Override
    public String toString() {
        return description;
    }

    private @Nullable Void sync() throws BlockException {
        blockingWithInodeLock(syncs::sync);
        return null;
    }

    /// The number of a closed descriptor may have been reused for another file.
    void checkOpen() throws BlockException {
        if (closed.get()) {
            throw new BlockException(Kind.GONE, description + " is closed");
        }
    }

    /// Makes a call that may block.
    private <T extends @Nullable Object> T blocking(IoCall<T, BlockException> call) throws BlockException {
        checkOpen();
        return pool.call(call);
    }

    /// Makes a call that may hold the inode lock for a long time.
    void blockingWithInodeLock(IoCall<@Nullable Void, BlockException> call) throws BlockException {
        inlineWrites.slowRequestBegins();
        try {
            blocking(call);
        } finally {
            inlineWrites.slowRequestEnds();
        }
    }
}
