package dev.lockstep.block;

import dev.lockstep.block.Capabilities.Support;
import java.io.Closeable;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A random-access array of bytes. An implementation needs only [#size], [#read] and [#write], and
/// [#flush] unless its writes are durable when they return.
///
/// **Offsets.** Callers reach a device through a [dev.lockstep.block.graph.Gate], which guarantees
/// that a range lies within `[0, size())`, is not empty, is aligned to [Capabilities#alignment] at
/// both ends, and that writing is permitted. An implementation need not check these again.
///
/// **Buffers.** They may be direct or on the heap; direct ones are faster for files and sockets. A
/// call uses the bytes between position and limit. On success the position is at the limit. On
/// failure the position, and the contents of a read's buffer, are undefined. The device may use a
/// buffer only until the call returns.
///
/// **Durability.** A completed write, zero or discard is visible to every later read. It is durable
/// once a [#flush] that started after it has returned, or on return if it has [WriteFlag#FUA].
///
/// **Threads.** Any number of threads may call any method at once. Overlapping requests in flight
/// are unordered: each byte ends up with the value of one of them. Blocking calls run on virtual
/// threads. A native call pins the carrier thread, so hand slow system calls to the I/O pool.
///
/// **Fast paths.** The methods whose names end in `Now` are optional, and decline by default. A caller on an event
/// loop tries them first, and repeats a declined request with the blocking method. A declined write may have changed
/// any part of its range.
///
/// **Calling contexts.** Lockstep's own callers relax these rules for one thread in two ways. A device that ignores the
/// first is still correct.
///
/// - In a `WriteBatch`, [#writeNow] may wait for the page cache, and for one sync on behalf of the whole batch.
/// - In a `DurableWrite`, a write and a [#flush] stand for one write with [WriteFlag#FUA]. That flush need not make
///   other writes durable, so a device above a snapshot filter must not let another request share it.
public interface BlockDevice extends Closeable {
    /// Returns a short name for error messages, such as `file disk.raw`. The default is the class name.
    default String description() {
        return getClass().getName();
    }

    /// Returns the size in bytes. It is constant, unless the device is
    /// [dev.lockstep.block.graph.Resizable] and is resized.
    long size();

    /// Returns what the device supports, which must not change while it is open. By default it is
    /// writable at any alignment, and a write with [WriteFlag#FUA] is followed by a [#flush].
    default Capabilities capabilities() {
        return new Capabilities(false, Support.EMULATED, Support.NATIVE, Support.NATIVE, 1, false, 4096, true);
    }

    /// Whether the device itself encrypts the data that it stores. Filters do not pass it on.
    default boolean encrypts() {
        return false;
    }

    /// Fills the buffer's remaining bytes with the data at `offset`.
    ///
    /// @throws BlockException if any byte could not be read
    void read(long offset, ByteBuffer target) throws BlockException;

    /// Writes the buffer's remaining bytes at `offset`.
    ///
    /// @param flags [WriteFlag#FUA] or nothing
    /// @throws BlockException if any byte may not have been written; each byte of the range then
    ///     holds its old or its new value
    void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException;

    /// Makes `[offset, offset + length)` read as zeroes. The default calls [#write].
    ///
    /// @param flags any of [WriteFlag]. With [WriteFlag#FAST], a call that would not be faster than
    ///     writing zeroes fails with [BlockException.Kind#UNSUPPORTED] and changes nothing
    default void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(
                    BlockException.Kind.UNSUPPORTED, this, "zero", offset, length, "a fast zero is not possible");
        }
        Zeroes.write(offset, length, (at, zeroes) -> write(at, zeroes, WriteFlag.NONE));
        if (flags.contains(WriteFlag.FUA)) {
            flush();
        }
    }

    /// Discards (trims) `[offset, offset + length)`. Until the next write, the range reads as data that
    /// it held before or as zeroes. The default does nothing.
    default void discard(long offset, long length) throws BlockException {}

    /// Makes every write, zero and discard that completed before this call durable. The default does nothing.
    ///
    /// @throws BlockException if one of them may not be durable. After one failure every later flush
    ///     fails too, until the device is repaired or reopened
    default void flush() throws BlockException {}

    /// Returns the block status of `[offset, offset + length)`: at least one extent, contiguous from
    /// `offset`, none of them empty. They may end before the range does, but not after it. The default
    /// reports the whole range as data.
    default List<Extent> extents(long offset, long length) throws BlockException {
        return List.of(Extent.of(offset, length, Extent.Kind.DATA));
    }

    /// Reads like [#read] if that is possible without blocking.
    ///
    /// @return false if the caller must use [#read]; the buffer's position is then unchanged and its
    ///     contents are undefined
    /// @throws BlockException as [#read] does; returning false instead is always allowed
    default boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return false;
    }

    /// Returns true if metadata that is available without blocking shows that the range reads as zeroes,
    /// and false if that is unknown. It costs no more than a small [#readNow]. The range need not be aligned.
    ///
    /// @throws BlockException as [#read] does; returning false instead is always allowed
    default boolean readsAsZeroNow(long offset, long length) throws BlockException {
        return false;
    }

    /// Writes like [#write] without flags if that is possible without blocking.
    ///
    /// A device that tracks changes must also track a write that its child declines. The caller does not repeat the
    /// write if its client disconnects first.
    ///
    /// @return false if the caller must use [#write]; the buffer's position is then unchanged, but
    ///     part of the range may have been written
    /// @throws BlockException as [#write] does; returning false instead is always allowed
    default boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return false;
    }

    /// Starts a [#write] without flags, and without blocking, on a device that has several copies or a remote one. It
    /// takes its locks, and adds the work that remains to a record. The buffer's position does not move.
    ///
    /// @return the write, which the caller awaits as [WriteRecord] describes; null if nothing has been started,
    ///     and the caller must use [#write]
    default @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        return null;
    }

    /// Completes a [#flush] that has nothing to make durable, without blocking. Filters do not pass it on.
    ///
    /// @return false if the caller must use [#flush]
    default boolean flushNow() {
        return false;
    }

    /// Reads without copying, by splicing the pages of the range into a pipe, if that is possible
    /// without blocking. The pipe's reader may see later writes to the device.
    ///
    /// @param length at most [PagePipe#SPLICE_BYTES_MAX]
    /// @return false if the range was not read; the pipe is then unusable unless its contents are unchanged
    default boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        return false;
    }

    /// Writes up to `length` bytes from a pipe, like [#write] without flags, if that is possible without blocking.
    ///
    /// @param length at most [PagePipe#SPLICE_BYTES_MAX]
    /// @return the number of bytes that were written and removed from the pipe, which may be 0
    default int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        return 0;
    }

    /// Releases the device's resources without flushing, and without closing its children. Idempotent.
    /// No request is in flight when it is called, and none follows. The default does nothing.
    @Override
    default void close() throws BlockException {}
}
