package dev.lockstep.block.graph;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Placing;
import dev.lockstep.block.QuotaExceeded;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// An edge of the block graph, and the only way to reach a device.
///
/// A gate accepts any alignment and any flags. It rejects invalid requests, emulates what the device lacks, and
/// otherwise passes requests on unchanged. While it is quiesced ([#shut]), blocking requests wait and the
/// non-blocking `now` requests return false.
public final class Gate implements BlockDevice, Resizable, CompressedTarget, Placing {
    /// Serializes [#growDrained], so that a late caller cannot shrink the device.
    private final ReentrantLock growing = new ReentrantLock();

    private final Turnstile turnstile = new Turnstile();
    private volatile Child target;
    private volatile long limitBytes = Long.MAX_VALUE;
    private volatile @Nullable BlockException failure;
    volatile @Nullable BlockException lastingFailure;

    private final AtomicReference<@Nullable Consumer<String>> corruptionListener = new AtomicReference<>();

    /// Creates an open gate that is writable if the device is.
    public Gate(BlockDevice device) {
        this(Child.of(device, false));
    }

    /// An open gate to a node, made by [Graph].
    Gate(Node node, boolean readOnly) {
        this(Child.of(node, readOnly));
    }

    private Gate(Child target) {
        this.target = target;
    }

    /// Creates an open, read-only gate.
    public static Gate readOnly(BlockDevice device) {
        return new Gate(Child.of(device, true));
    }

    /// The device behind the gate.
    public BlockDevice device() {
        return target.device();
    }

    /// Returns the node behind this edge, or null if the gate is not part of a graph.
    public @Nullable Node node() {
        return target.node();
    }

    /// Whether the gate leads to a write-only device, directly or through filters and formats. A write that succeeds
    /// there is not known to be stored, and cannot be read back.
    public boolean isWriteOnly() {
        return target.writeOnly();
    }

    @Override
    public String description() {
        return target.device().description();
    }

    @Override
    public long size() {
        return target.size();
    }

    /// The device's capabilities, plus any alignment and everything that the gate emulates.
    @Override
    public Capabilities capabilities() {
        Capabilities below = target.capabilities();
        return new Capabilities(
                target.readOnly(),
                below.fua() == Support.NATIVE ? Support.NATIVE : Support.EMULATED,
                below.zero() == Support.NATIVE ? Support.NATIVE : Support.EMULATED,
                below.discard(),
                1,
                false,
                Math.max(below.preferredBlockSize(), below.alignment()),
                below.sharedFlush());
    }

    @Override
    public void read(long offset, ByteBuffer buffer) throws BlockException {
        Child child = enter();
        try {
            child.read(offset, buffer);
        } finally {
            leave();
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        Child child = enter();
        try {
            child.write(offset, source, flags);
        } finally {
            leave();
            reportChange(offset, length);
        }
    }

    @Override
    public int compressedUnit() {
        return target.device() instanceof CompressedTarget compressed ? compressed.compressedUnit() : 0;
    }

    @Override
    public Compressed compress(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        Child child = enter();
        try {
            return new GatedUnit(this, child, offset, length, child.compress(offset, source));
        } finally {
            leave();
        }
    }

    @Override
    public boolean placesOnWrite() {
        return target.device() instanceof Placing placing && placing.placesOnWrite();
    }

    @Override
    public boolean place(long offset, long length) throws BlockException {
        Child child = enter();
        try {
            return child.place(offset, length);
        } finally {
            leave();
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        Child child = enter();
        try {
            child.zero(offset, length, flags);
        } finally {
            leave();
            reportChange(offset, length);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        Child child = enter();
        try {
            child.discard(offset, length);
        } finally {
            leave();
            reportChange(offset, length);
        }
    }

    @Override
    public void flush() throws BlockException {
        Child child = enter();
        try {
            child.flush();
        } finally {
            leave();
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        Child child = enter();
        try {
            return child.extents(offset, length);
        } finally {
            leave();
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer buffer) throws BlockException {
        Child child = tryEnter();
        if (child == null) {
            return false;
        }
        try {
            return child.readNow(offset, buffer);
        } finally {
            leave();
        }
    }

    @Override
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        Child child = tryEnter();
        if (child == null) {
            return false;
        }
        try {
            return child.readsAsZeroNow(offset, length);
        } finally {
            leave();
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        Child child = tryEnter();
        if (child == null) {
            return false;
        }
        int length = source.remaining();
        try {
            return child.writeNow(offset, source);
        } finally {
            leave();
            reportChange(offset, length);
        }
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        Child child = tryEnter();
        if (child == null) {
            return null;
        }
        Pending started = null;
        try {
            started = child.startWriteNow(record, offset, source);
            return started == null ? null : leavingAfter(started, offset, source.remaining());
        } finally {
            assert RequestScope.left();
            if (started == null) {
                uncount();
            }
        }
    }

    @Override
    public boolean flushNow() {
        Child child = tryEnter();
        if (child == null) {
            return false;
        }
        try {
            return !child.writes().hasLoss() && child.device().flushNow();
        } finally {
            leave();
        }
    }

    @Override
    public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        Child child = tryEnter();
        if (child == null) {
            return false;
        }
        try {
            return child.spliceReadNow(offset, length, pipe);
        } finally {
            leave();
        }
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        Child child = tryEnter();
        if (child == null) {
            return 0;
        }
        try {
            return child.storeNow(offset, length, pipe);
        } finally {
            leave();
            reportChange(offset, length);
        }
    }

    /// Whether started requests run asynchronously. If not, they run when they are awaited.
    public boolean beginsRequests() {
        return target.begins();
    }

    /// Starts a read; see [#startWrite]. The buffer's position does not move.
    public Pending startRead(long offset, ByteBuffer buffer) throws BlockException {
        return begin(offset, 0, child -> child.startRead(offset, buffer));
    }

    /// Starts a write, which the caller must await. If the device is not [Startable], the write runs when it is
    /// awaited.
    ///
    /// @throws BlockException if the write was not started; there is then nothing to await
    public Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        return begin(offset, source.remaining(), child -> child.startWrite(offset, source, flags));
    }

    /// Starts a zero request; see [#startWrite].
    public Pending startZero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        return begin(offset, length, child -> child.startZero(offset, length, flags));
    }

    /// Starts a flush; see [#startWrite].
    public Pending startFlush() throws BlockException {
        return begin(0, 0, Child::startFlush);
    }

    /// Updates the cached size. Requests in flight are not affected.
    @Override
    public long remeasure() {
        if (target.device() instanceof Resizable resizable) {
            long before = size();
            turnstile.lock.lock();
            try {
                long bytes = resizable.remeasure();
                target = target.withSize(Math.min(bytes, limitBytes));
                target.writes().resized(bytes);
            } finally {
                turnstile.lock.unlock();
            }
            target.writes().edgeResized(this, before, size());
        }
        return target.size();
    }

    /// Shows at most the first `bytes` of the device from now on, and does not [#grow] beyond them. No request may
    /// be in flight there.
    public void limit(long bytes) {
        turnstile.lock.lock();
        try {
            limitBytes = bytes;
            target = target.withSize(Math.min(bytes, device().size()));
        } finally {
            turnstile.lock.unlock();
        }
    }

    /// Drains the gate and resizes the device.
    @Override
    public void resize(long bytes) throws BlockException {
        target.checkChange("resize", 0, 0);
        if (!(target.device() instanceof Resizable resizable)) {
            throw new BlockException(Kind.UNSUPPORTED, "%s: cannot be resized".formatted(description()));
        }
        drain();
        try {
            resizable.resize(bytes);
            remeasure();
        } finally {
            open();
        }
    }

    @Override
    public boolean growsWithStaleData() {
        return target.device() instanceof Resizable resizable && resizable.growsWithStaleData();
    }

    /// Grows the device while requests are in flight.
    @Override
    public void grow(long bytes) throws BlockException {
        target.checkChange("grow", 0, 0);
        if (bytes <= size()) {
            return;
        }
        if (bytes > limitBytes) {
            throw new BlockException(
                    Kind.NO_SPACE,
                    "%s: it is limited to %d bytes".formatted(description(), limitBytes),
                    new QuotaExceeded());
        }
        if (!(target.device() instanceof Resizable resizable)) {
            throw new BlockException(Kind.NO_SPACE, "%s: it cannot grow".formatted(description()));
        }
        if (resizable.growsByResize()) {
            growDrained(bytes);
        } else {
            resizable.grow(bytes);
        }
        remeasure();
    }

    /// Grows an image that serves as the file of another image.
    private void growDrained(long bytes) throws BlockException {
        growing.lock();
        try {
            if (bytes > size()) {
                resize(Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES);
            }
        } catch (BlockException e) {
            throw e.kind() == Kind.UNSUPPORTED
                    ? new BlockException(Kind.NO_SPACE, String.valueOf(e.getMessage()), e)
                    : e;
        } finally {
            growing.unlock();
        }
    }

    /// Does nothing: the code that opened the device closes it.
    @Override
    public void close() {}

    /// Requests in flight through this gate.
    public long inFlight() {
        return turnstile.inFlight();
    }

    /// Quiesces the gate: new requests wait until the matching [#open]. Calls nest.
    public void shut() {
        turnstile.shut();
    }

    /// Ends one [#shut].
    public void open() {
        turnstile.open();
    }

    /// Waits until the quiesced gate is drained, or until another thread opens it.
    ///
    /// @return whether it is drained; it then stays so until it is opened
    public boolean awaitQuiet() {
        return turnstile.awaitQuiet();
    }

    /// Waits until the quiesced gate is drained, or until [System#nanoTime] reaches `deadline`.
    boolean awaitQuiet(long deadline) {
        return turnstile.awaitQuiet(deadline);
    }

    /// Quiesces the gate and waits until nothing is in flight.
    public void drain() {
        shut();
        if (!awaitQuiet()) {
            throw new IllegalStateException("open() without a matching shut()");
        }
    }

    /// Replaces the device of a drained gate.
    ///
    /// @throws IllegalArgumentException if the size differs
    public void replace(BlockDevice device) {
        replace(target.with(device));
    }

    /// Replaces the device of a drained gate with that of a node.
    void replace(Node node) {
        replace(Child.of(node, target.frozen()));
    }

    /// Whether a device has the right size to replace the present one. The successor of a host block
    /// device may be larger, because the volume may have been extended; the gate keeps its size
    /// until [#remeasure].
    boolean accepts(BlockDevice device) {
        return device.size() == size()
                || (device.size() > size() && device.size() == device().size())
                || (device.size() > size() && (growsWithStaleData() || size() == limitBytes));
    }

    private void replace(Child next) {
        BlockDevice device = next.device();
        turnstile.lock.lock();
        try {
            // A request that arrives at a quiesced gate is counted until it sees that state, so a drained gate can
            // briefly have a nonzero count.
            if (!awaitQuiet()) {
                throw new IllegalStateException("a gate must be drained before its device is replaced");
            }
            if (!accepts(device)) {
                throw new IllegalArgumentException("%s has %d bytes, %s has %d"
                        .formatted(description(), size(), device.description(), device.size()));
            }
            next.writes().watch(this, target.writes().watch(this, null));
            target = next.withSize(target.size());
            failure = lastingFailure;
        } finally {
            turnstile.lock.unlock();
        }
    }

    /// Fails all waiting and future requests until the device is replaced. An [Abortable] device also aborts its
    /// requests in flight. The first cause is kept.
    public void fail(BlockException cause) {
        BlockException first = reject(cause);
        if (target.device() instanceof Abortable abortable) {
            abortable.abort(first);
        }
    }

    /// Fails all waiting and future requests, and returns the first cause.
    BlockException reject(BlockException cause) {
        turnstile.lock.lock();
        try {
            BlockException first = failure == null ? cause : failure;
            failure = first;
            turnstile.wakeAll();
            return first;
        } finally {
            turnstile.lock.unlock();
        }
    }

    /// Fails all future requests, even after the device is replaced. Null lets them pass again.
    public void setLastingFailure(@Nullable BlockException cause) {
        turnstile.lock.lock();
        try {
            lastingFailure = cause;
            failure = cause;
            turnstile.wakeAll();
        } finally {
            turnstile.lock.unlock();
        }
    }

    /// Sets or removes the watcher of the changes that other edges make to this edge's node, also after a replacement.
    public void watchOthers(WriteMark.@Nullable Watcher watcher) {
        turnstile.lock.lock();
        try {
            target.writes().watch(this, watcher);
        } finally {
            turnstile.lock.unlock();
        }
    }

    /// Follows each request that may have changed a range, before its caller learns the result.
    void reportChange(long offset, long length) {
        target.writes().changed(this, offset, length);
    }

    /// Sets the listener for the next [#reportCorruption]. It runs on a request's thread and must
    /// not block.
    public void onCorruption(Consumer<String> listener) {
        corruptionListener.set(listener);
    }

    /// Called by the image format above this gate when it finds its metadata corrupt.
    public void reportCorruption(String message) {
        Consumer<String> listener = corruptionListener.getAndSet(null);
        if (listener != null) {
            listener.accept(message);
        }
    }

    /// Why this edge was failed, or null while it works.
    public @Nullable BlockException failure() {
        return failure;
    }

    /// Counts a request as in flight. Validate it afterwards: the device or its size may change while it waits
    /// here.
    Child enter() throws BlockException {
        while (!turnstile.tryEnter()) {
            turnstile.awaitOpen(() -> failure != null);
            throwFailure();
        }
        BlockException cause = failure;
        if (cause != null) {
            uncount();
            throw cause.again();
        }
        assert RequestScope.entered();
        return target;
    }

    /// Starts an asynchronous request on a [Child].
    @FunctionalInterface
    private interface Beginning {
        Pending begin(Child child) throws BlockException;
    }

    /// Enters the gate for an asynchronous request, which changes `changedBytes` at `offset`.
    private Pending begin(long offset, long changedBytes, Beginning request) throws BlockException {
        Child child = enter();
        boolean begun = false;
        try {
            Pending pending = leavingAfter(request.begin(child), offset, changedBytes);
            begun = true;
            return pending;
        } finally {
            assert RequestScope.left();
            if (!begun) {
                uncount();
            }
        }
    }

    /// Counts an asynchronous request as in flight until it has been awaited.
    private Pending leavingAfter(Pending request, long offset, long changedBytes) {
        return request.andFinally(() -> {
            reportChange(offset, changedBytes);
            uncount();
        });
    }

    private @Nullable Child tryEnter() {
        if (!turnstile.tryEnter()) {
            return null;
        }
        if (failure != null) {
            turnstile.leave();
            return null;
        }
        assert RequestScope.entered();
        return target;
    }

    void leave() {
        assert RequestScope.left();
        uncount();
    }

    private void uncount() {
        turnstile.leave();
    }

    private void throwFailure() throws BlockException {
        BlockException cause = failure;
        if (cause != null) {
            throw cause.again();
        }
    }
}
