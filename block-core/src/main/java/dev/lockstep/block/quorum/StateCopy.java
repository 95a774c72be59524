package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// One state file: two slots for the [StateRecord], and then the write-intent bitmap. It is allocated in advance, so
/// that it can be updated on a full file system. One thread at a time does its I/O.
final class StateCopy extends Participant {
    static final String SUFFIX = ".quorum";
    private static final int BITMAP_AT = 2 * StateRecord.BYTES_MAX;

    /// `LSREGION`, with which a [WriteIntentFile] begins.
    private static final long BITMAP_MAGIC = 0x4c53_5245_4749_4f4eL;

    /// How much of a file without a record is read. That exceeds the bitmap of a disk of 256 TiB.
    private static final int SEARCH_BYTES = 16 << 20;

    /// Lets a test put a faulty drive below a state file.
    @FunctionalInterface
    interface Decorator {
        BlockDevice apply(Path path, FileDevice file) throws BlockException;
    }

    /// The contents of a state file.
    ///
    /// @param record null if no slot is intact
    /// @param marked the ranges of the write-intent bitmap; null if that is damaged
    /// @param isOtherFile whether the file has data, and no sign of being a state file
    record Contents(@Nullable StateRecord record, @Nullable RangeSet marked, boolean isOtherFile) {
        static final Contents NONE = new Contents(null, null, false);
    }

    final Path path;

    /// Whether the file has received every update since it was opened.
    volatile boolean isCurrent;

    /// Whether the file had an intact record when it was read.
    volatile boolean wasFound;

    /// Whether a file or a link had this name when it was read. It may hold a record that is out of reach.
    volatile boolean wasPresent;

    private final Decorator decorator;
    private final IoPool pool = new IoPool();
    private volatile @Nullable BlockDevice file;
    private volatile int nextSlot;

    StateCopy(Path path, Decorator decorator) {
        this.path = path;
        this.decorator = decorator;
        offline = new BlockException(Kind.GONE, "its child is missing");
    }

    /// Reads the file, which need not exist, without locking it.
    Contents read() throws IOException {
        wasPresent = Files.isRegularFile(path) || Files.isSymbolicLink(path);
        if (!Files.exists(path)) {
            return Contents.NONE;
        }
        try (BlockDevice device =
                decorator.apply(path, FileDevice.open(FileOptions.of(path).sharedWithWriters()))) {
            StateRecord newest = null;
            boolean hasData = false;
            boolean hasMagic = false;
            BlockException unreadable = null;
            for (int slot = 0; slot < 2; slot++) {
                ByteBuffer bytes;
                try {
                    bytes = read(device, (long) slot * StateRecord.BYTES_MAX, StateRecord.BYTES_MAX);
                } catch (BlockException e) {
                    unreadable = e;
                    continue;
                }
                hasData |= !Zeroes.fill(bytes);
                hasMagic |= bytes.getLong(0) == StateRecord.MAGIC;
                StateRecord found = StateRecord.decode(bytes);
                if (found != null && (newest == null || found.sequence() > newest.sequence())) {
                    newest = found;
                    wasFound = true;
                    nextSlot = 1 - slot;
                }
            }
            if (newest == null && unreadable != null) {
                throw unreadable;
            }
            return new Contents(
                    newest,
                    newest == null || !newest.inUse() ? null : readMarks(device, newest),
                    !hasMagic && (hasData || hasDataBehindSlots(device)));
        }
    }

    /// Whether anything but a bitmap follows the slots, as in an image that begins with zeroes.
    private boolean hasDataBehindSlots(BlockDevice device) throws BlockException {
        ByteBuffer rest = read(device, BITMAP_AT, Math.clamp(device.size() - BITMAP_AT, Long.BYTES, SEARCH_BYTES));
        return rest.getLong(0) != BITMAP_MAGIC
                && (!Zeroes.fill(rest)
                        || (Files.isRegularFile(path) && !Arrival.isBlank(new Gate(device), BITMAP_AT + SEARCH_BYTES)));
    }

    private static ByteBuffer read(BlockDevice device, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        if (offset < device.size()) {
            device.read(offset, bytes.slice(0, (int) Math.min(length, device.size() - offset)));
        }
        return bytes;
    }

    private @Nullable RangeSet readMarks(BlockDevice device, StateRecord record) {
        long length = WriteIntentFile.fileBytes(record.bitmapDiskBytes());
        if (length > device.size() - BITMAP_AT) {
            return null;
        }
        try (MemoryDevice image = new MemoryDevice(path.toString(), length)) {
            image.write(0, read(device, BITMAP_AT, Math.toIntExact(length)), WriteFlag.NONE);
            WriteIntentFile bitmap = WriteIntentFile.open(image, record.bitmapDiskBytes());
            RangeSet marked = RangeSet.of(record.bitmapDiskBytes(), Long.MAX_VALUE);
            for (long at = bitmap.nextMarked(0); at < bitmap.regions(); at = bitmap.nextMarked(at + 1)) {
                marked.add(at * WriteIntentFile.REGION_BYTES, (at + 1) * WriteIntentFile.REGION_BYTES);
            }
            return bitmap.baseline().equals(record.baseline()) ? marked : null;
        } catch (BlockException _) {
            return null;
        }
    }

    /// Opens and locks the file, and creates it if necessary.
    void open(long bitmapBytes) throws IOException {
        close();
        boolean isNew = !Files.exists(path);
        FileDevice plain = isNew ? FileDevice.create(FileOptions.of(path), 0) : FileDevice.open(FileOptions.of(path));
        try {
            long allocated = plain.size();
            plain.grow(BITMAP_AT + bitmapBytes);
            BlockDevice device = decorator.apply(path, plain);
            Zeroes.write(allocated, plain.size() - allocated, (at, zeroes) -> device.write(at, zeroes, WriteFlag.NONE));
            device.flush();
            DirectorySync.parentOf(path);
            file = device;
        } catch (IOException e) {
            plain.close();
            if (isNew) {
                FileCalls.run(() -> Files.deleteIfExists(path));
            }
            throw e;
        }
    }

    /// Durably writes a part of the bitmap, and the record unless that is empty.
    void write(ByteBuffer record, long bitmapOffset, ByteBuffer bitmap) throws BlockException {
        // All calls share one thread of the pool, because a guest's first write to a region waits for them.
        pool.<@Nullable Void>call(() -> {
            writeInTurn(record, bitmapOffset, bitmap);
            return null;
        });
    }

    private void writeInTurn(ByteBuffer record, long bitmapOffset, ByteBuffer bitmap) throws BlockException {
        Gate gate = new Gate(Objects.requireNonNull(file));
        ByteBuffer pages = ByteBuffer.allocate(
                        Math.ceilDiv(record.remaining(), Comparison.PAGE_BYTES) * Comparison.PAGE_BYTES)
                .put(record.duplicate())
                .clear();
        // The first record takes over the marks of the previous bitmap, so it must be durable before they are erased.
        gate.write(
                (long) nextSlot * StateRecord.BYTES_MAX,
                pages.duplicate(),
                isCurrent ? WriteFlag.NONE : WriteFlag.DURABLE);
        gate.write(BITMAP_AT + bitmapOffset, bitmap.duplicate(), WriteFlag.DURABLE);
        if (record.hasRemaining()) {
            // The second slot guards against damage to the first. It is not flushed, so the next store begins with it.
            int second = 1 - nextSlot;
            nextSlot = second;
            gate.write((long) second * StateRecord.BYTES_MAX, pages.duplicate(), WriteFlag.NONE);
        }
    }

    /// Puts the damaged ranges of a record into the file, which must be closed.
    ///
    /// @param creates whether the whole record is stored if the file has none
    void storeDamage(StateRecord found, boolean creates) throws IOException {
        Contents before = read();
        StateRecord own = before.record;
        if (own == null
                ? !creates || before.isOtherFile
                : own.withDamageOf(found).encode().equals(own.encode())) {
            return;
        }
        open(0);
        try {
            // Only now is the file locked.
            own = read().record;
            BlockDevice device = Objects.requireNonNull(file);
            ByteBuffer record = (own == null ? found : own.withDamageOf(found)).encode();
            for (int slot : new int[] {nextSlot, 1 - nextSlot}) {
                new Gate(device).write((long) slot * StateRecord.BYTES_MAX, record.duplicate(), WriteFlag.DURABLE);
            }
        } finally {
            close();
        }
    }

    void close() throws BlockException {
        BlockDevice open = file;
        file = null;
        isCurrent = false;
        if (open != null) {
            open.close();
        }
    }

    @Override
    public String toString() {
        return path.toString();
    }
}
