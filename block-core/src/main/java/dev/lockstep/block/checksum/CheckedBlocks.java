package dev.lockstep.block.checksum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.checksum.ChecksumFile.PAGE_BLOCKS;
import static dev.lockstep.block.checksum.SectorSeals.SECTOR_BLOCKS;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.checksum.SectorSeals.Seal;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.OptionalInt;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongConsumer;
import java.util.stream.IntStream;

/// Reads and changes whole blocks of an image together with their checksums. Thread-safe.
///
/// A range begins at a block, and ends with one or with the image. No method moves a buffer's position.
final class CheckedBlocks {
    /// The most holes that one step of [#compute] covers, because writes wait for it: 16 GiB.
    private static final long HOLE_STEP_BLOCKS = 1 << 22;

    /// Makes a block and its checksum change together.
    final RangeLock ranges = new RangeLock(BLOCK_BYTES);

    final DriveReader drive;

    /// Counts the mismatches that reads have accepted because the checksum is not confirmed, unless a crash explains
    /// them.
    final AtomicLong acceptedMismatches = new AtomicLong();

    private final BlockDevice image;
    private final ChecksumStore store;
    private final ChecksumFile checksums;
    private final BlockLedger ledger;

    /// Receives the offset of each block that is found to be bad.
    volatile LongConsumer onDamage = _ -> {};

    CheckedBlocks(BlockDevice image, ChecksumStore store) {
        this.image = image;
        this.store = store;
        this.checksums = store.checksums;
        this.ledger = store.ledger;
        drive = new DriveReader(store::hasFlushFailed, System::nanoTime);
        ledger.runs(Entry.UNREADABLE).forEach(run -> drive.suspect(run.first()));
    }

    /// Returns one block of a buffer, counted from its position.
    static ByteBuffer block(ByteBuffer data, int index) {
        int start = data.position() + index * BLOCK_BYTES;
        return data.slice(start, Math.min(BLOCK_BYTES, data.limit() - start));
    }

    /// Reads without a lock. Returns false if the result needs a closer look, as after a concurrent write. A read
    /// that may not block also declines an unsettled or counted mismatch, which its caller may compare with another
    /// replica.
    boolean tryRead(long offset, ByteBuffer data, boolean mayBlock) throws BlockException {
        long first = offset / BLOCK_BYTES;
        int count = Math.ceilDiv(data.remaining(), BLOCK_BYTES);
        if (ledger.nextFault(first) < first + count
                || !(mayBlock ? isReadable(offset, data) : drive.readNow(image, offset, data))) {
            return false;
        }
        int[] stored = checksums.read(first, count, mayBlock);
        for (int index = 0; stored != null && index < count; index++) {
            long block = first + index;
            if (ChecksumFile.matches(stored[index], data, data.position() + index * BLOCK_BYTES)) {
                continue;
            }
            if (ledger.judge(block, false) == BlockState.BAD) {
                return false;
            }
            boolean isCounted = noteMismatch(block, stored[index]);
            if (!mayBlock && (isCounted || !ledger.has(Entry.UNCHECKED, block))) {
                return false;
            }
        }
        return stored != null;
    }

    /// Whether the value that is stored for a block is a checksum. A missing one looks like that of a hole.
    boolean isChecksum(long block, int stored) {
        return stored != 0 || !ledger.has(Entry.UNCHECKED, block);
    }

    /// Counts an accepted mismatch if the block has a checksum that no crash has outdated, and returns whether it did.
    private boolean noteMismatch(long block, int stored) {
        return ledger.trust() != Trust.NONE && isChecksum(block, stored) && acceptedMismatches.incrementAndGet() > 0;
    }

    private boolean isReadable(long offset, ByteBuffer data) throws BlockException {
        return drive.read(image, offset, data).isEmpty();
    }

    /// Reads and checks a range that the caller has locked, and records the bad blocks.
    Inspection inspect(BlockDevice reader, long offset, ByteBuffer data) throws BlockException {
        long first = offset / BLOCK_BYTES;
        BitSet unreadable = drive.read(reader, offset, data);
        int[] stored = checksums.read(first, Math.ceilDiv(data.remaining(), BLOCK_BYTES));
        List<BlockState> states = new ArrayList<>(stored.length);
        List<Integer> found = new ArrayList<>(stored.length);
        for (int index = 0; index < stored.length; index++) {
            long block = first + index;
            boolean readable = !unreadable.get(index);
            int checksum = ChecksumFile.checksum(block(data, index), 0);
            BlockState state =
                    readable ? ledger.judge(block, ChecksumFile.matches(stored[index], checksum)) : BlockState.BAD;
            if (state == BlockState.BAD) {
                recordFault(readable ? Entry.DAMAGED : Entry.UNREADABLE, block);
                if (readable) {
                    ledger.noteWrongData(block, checksum);
                }
            } else if (state == BlockState.UNVERIFIED) {
                boolean _ = noteMismatch(block, stored[index]);
            }
            states.add(state);
            found.add(checksum);
        }
        return new Inspection(states, found);
    }

    private void recordFault(Entry entry, long block) {
        boolean isNew = ledger.nextFault(block) != block;
        if (ledger.has(Entry.LOST, block) || !ledger.add(entry, block, block + 1)) {
            return;
        }
        if (ledger.judge(block, false) == BlockState.BAD) {
            // This keeps the checksum of an unreadable block valid across a crash.
            ledger.add(Entry.DAMAGED, block, block + 1);
        }
        if (isNew) {
            onDamage.accept(block * BLOCK_BYTES);
        }
    }

    /// Returns the stored checksum of a block, which may be out of date.
    int stored(long block) throws BlockException {
        return checksums.read(block, 1)[0];
    }

    /// Returns the checksum that identifies the right data of a block; empty if none does.
    OptionalInt expected(long block) throws BlockException {
        int checksum = stored(block);
        boolean isValid = ledger.has(Entry.LOST, block)
                ? ledger.has(Entry.DAMAGED, block) && checksum != 0
                : ledger.judge(block, false) == BlockState.BAD;
        return isValid ? OptionalInt.of(checksum) : OptionalInt.empty();
    }

    /// Returns the checksum of what the image holds in a block; empty if that is unreadable.
    OptionalInt found(long block) throws BlockException {
        long offset = block * BLOCK_BYTES;
        ByteBuffer data = CopyBuffers.take().limit((int) Math.min(BLOCK_BYTES, image.size() - offset));
        try {
            return isReadable(offset, data) ? OptionalInt.of(ChecksumFile.checksum(data, 0)) : OptionalInt.empty();
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// Whether there is evidence of damage to the stored checksum of a bad block. That of a lost block came with its
    /// mark.
    boolean hasBrokenSeal(long block) throws BlockException {
        int _ = stored(block);
        if (checksums.seals.of(block) == Seal.UNKNOWN) {
            long sector = block / SECTOR_BLOCKS;
            Seal seal = isOverwritten(sector) ? Seal.BROKEN : Seal.INTACT;
            checksums.reseal(sector, () -> checksums.seals.resolve(sector, seal));
        }
        return !ledger.has(Entry.LOST, block) && checksums.seals.of(block) == Seal.BROKEN;
    }

    /// Whether the damage to a seal has also hit its sector: most of the checksums there are wrong, and only newer
    /// ones are right. It takes no lock, because a concurrent write adds only single mismatches.
    private boolean isOverwritten(long sector) throws BlockException {
        int mismatches = 0;
        long end = Math.min(store.blocks(), (sector + 1) * SECTOR_BLOCKS);
        for (long block = sector * SECTOR_BLOCKS; block < end; block++) {
            OptionalInt found = checksums.seals.of(block) == Seal.INTACT ? OptionalInt.empty() : found(block);
            if (found.isPresent() && ChecksumFile.matches(stored(block), found.getAsInt())) {
                return false;
            }
            mismatches += found.isPresent() ? 1 : 0;
        }
        return mismatches > SECTOR_BLOCKS / 2;
    }

    /// Returns the checksum of a bad block's own data, if the damage is in the stored checksums. An equal copy then
    /// confirms that data, because two drives do not rot alike.
    OptionalInt alternative(long block) throws BlockException {
        return hasBrokenSeal(block) && !ledger.has(Entry.UNREADABLE, block) ? found(block) : OptionalInt.empty();
    }

    /// Marks a block that the caller has locked as lost.
    ///
    /// @param proof the checksum of its right data; 0 if that is unknown
    void markLost(long block, int proof) throws BlockException {
        if (!ledger.add(Entry.LOST, block, block + 1)) {
            throw BlockException.at(
                    Kind.IO,
                    image,
                    "write",
                    block * BLOCK_BYTES,
                    BLOCK_BYTES,
                    "too many ranges are lost; restore the volume from a backup");
        }
        store.failedWrite.noteChange(block * BLOCK_BYTES, BLOCK_BYTES);
        ledger.remove(Entry.DAMAGED, block, block + 1);
        found(block).ifPresent(checksum -> ledger.noteWrongData(block, checksum));
        if (proof != 0) {
            checksums.write(block, new int[] {proof});
            ledger.add(Entry.DAMAGED, block, block + 1);
        }
    }

    /// Makes the image, which the caller has locked, unchecked. A bad block is lost unless its data has changed.
    void acceptChanges() throws BlockException {
        forgetChangedFaults();
        ledger.loseChecksums(0, store.blocks());
    }

    /// Forgets the faults of the bad blocks that another program has overwritten. The caller has locked the image.
    void forgetChangedFaults() throws BlockException {
        for (var wrong : ledger.wrongData().entrySet()) {
            long block = wrong.getKey();
            if (found(block).orElse(wrong.getValue()) != wrong.getValue()) {
                ledger.forget(block, block + 1);
            }
        }
    }

    /// Writes a range that the caller has locked.
    ///
    /// The data is copied first, because a guest may change its buffer during the write.
    ///
    /// @return false if that would block and may not
    boolean write(long offset, ByteBuffer data, boolean mayBlock) throws BlockException {
        ByteBuffer copy = CopyBuffers.take();
        try {
            for (int done = 0; done < data.remaining(); done += copy.limit()) {
                int length = Math.min(copy.capacity(), data.remaining() - done);
                copy.clear().limit(length).put(0, data, data.position() + done, length);
                if (!writePiece(offset + done, copy, mayBlock)) {
                    return false;
                }
            }
            return true;
        } finally {
            CopyBuffers.giveBack(copy);
        }
    }

    private boolean writePiece(long offset, ByteBuffer data, boolean mayBlock) throws BlockException {
        long first = offset / BLOCK_BYTES;
        int[] computed = ChecksumFile.checksums(data);
        Arrays.setAll(computed, index -> ChecksumFile.asWritten(computed[index]));
        boolean isWritten;
        try {
            if (mayBlock) {
                image.write(offset, data.duplicate(), WriteFlag.NONE);
            }
            isWritten = mayBlock || image.writeNow(offset, data.duplicate());
        } catch (BlockException | RuntimeException e) {
            store.failedWrite.noteFailure(offset, data, e);
            for (int index = 0; index < computed.length; index++) {
                if (!mayBlock || mayHold((first + index) * BLOCK_BYTES, block(data, index), true)) {
                    ledger.add(Entry.UNSETTLED, first + index, first + index + 1);
                }
            }
            throw e;
        }
        if (isWritten) {
            store.failedWrite.noteWrite(offset, data.remaining());
        }
        if (isWritten && checksums.write(first, computed, mayBlock)) {
            drive.forget(first, first + computed.length);
            ledger.written(first, first + computed.length);
            return true;
        }
        if (isWritten || mayHold(offset, block(data, 0), false)) {
            ledger.add(Entry.UNSETTLED, first, first + computed.length);
        }
        return false;
    }

    /// Whether an incomplete write may have stored a sector of a block. If not, the block's checksum is still valid.
    /// What a non-blocking write has stored can be read without blocking.
    private boolean mayHold(long offset, ByteBuffer block, boolean mayBlock) {
        ByteBuffer found = CopyBuffers.take().limit(block.limit());
        try {
            if (mayBlock) {
                image.read(offset, found);
            } else if (!image.readNow(offset, found)) {
                return false;
            }
            return IntStream.iterate(0, at -> at < block.limit(), at -> at + SECTOR_BYTES)
                    .anyMatch(at -> {
                        int length = Math.min(SECTOR_BYTES, block.limit() - at);
                        return found.slice(at, length).equals(block.slice(at, length));
                    });
        } catch (BlockException _) {
            return true;
        } finally {
            CopyBuffers.giveBack(found);
        }
    }

    /// Zeroes a range that the caller has locked.
    void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        long first = offset / BLOCK_BYTES;
        long end = Math.ceilDiv(offset + length, BLOCK_BYTES);
        store.failedWrite.noteChange(offset, length);
        try {
            image.zero(offset, length, flags);
        } catch (BlockException e) {
            store.failedWrite.noteFailure(offset, ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, length)), e);
            if (e.kind() != Kind.UNSUPPORTED) {
                unsettleZeroedBlocks(first, end);
            }
            throw e;
        }
        recordZeroes(first, end);
        drive.forget(first, end);
        ledger.written(first, end);
    }

    /// Stores the checksum of written zeroes for the blocks that had data. That of a hole looks like an erased one, so
    /// an outdated copy could confirm the old data if the drive drops the request.
    private void recordZeroes(long first, long end) throws BlockException {
        try {
            for (long at = checksums.nextNonZero(first, end); at < end; at = checksums.nextNonZero(at, end)) {
                int[] stored = checksums.read(at, (int) Math.min(PAGE_BLOCKS - at % PAGE_BLOCKS, end - at));
                Arrays.setAll(stored, index -> stored[index] == 0 ? 0 : ChecksumFile.asWritten(0));
                checksums.write(at, stored);
                at += stored.length;
            }
        } catch (BlockException _) {
            // The file has no block status, and the old checksums must not stay.
            checksums.zero(first, end);
        }
    }

    /// Unsettles the blocks that a failed zero request has cleared. The other checksums stay valid, so that damage is
    /// still detected. It reads only around the blocks whose checksum is not that of a hole.
    private void unsettleZeroedBlocks(long first, long end) {
        ByteBuffer data = CopyBuffers.take();
        try {
            for (long at = checksums.nextNonZero(first, end); at < end; at = checksums.nextNonZero(at, end)) {
                long offset = at * BLOCK_BYTES;
                long length = Math.min(image.size(), end * BLOCK_BYTES) - offset;
                image.read(
                        offset,
                        data.limit((int) Math.min(length, data.capacity())).duplicate());
                int[] stored = checksums.read(at, Math.ceilDiv(data.limit(), BLOCK_BYTES));
                for (int index = 0; index < stored.length; index++, at++) {
                    if (!ChecksumFile.matches(stored[index], 0) && Zeroes.fill(block(data, index))) {
                        ledger.add(Entry.UNSETTLED, at, at + 1);
                    }
                }
            }
        } catch (BlockException _) {
            // A block in the rest of the range counts as damaged if it has changed.
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// Computes the checksums of the first blocks of a run that are unchecked or unsettled. It reads no holes.
    ///
    /// @return the block at which to continue
    long compute(Entry entry, Run run) throws BlockException {
        long offset = run.first() * BLOCK_BYTES;
        long length = Math.min(image.size() - offset, CopyBuffers.BYTES);
        long longest =
                Math.min(image.size() - offset, Math.min(run.end() - run.first(), HOLE_STEP_BLOCKS) * BLOCK_BYTES);
        length = holeBytes(offset, length) == length ? Math.max(length, holeBytes(offset, longest)) : length;
        long end = Math.min(run.end(), Math.ceilDiv(offset + length, BLOCK_BYTES));
        try (var _ = ranges.exclusive(offset, length)) {
            Run due = ledger.next(entry, run.first());
            return due.first() > run.first()
                    ? due.first()
                    : computeLocked(entry, due.first(), Math.min(end, due.end()));
        }
    }

    /// Returns the length of the hole with which a range begins.
    long holeBytes(long offset, long length) throws BlockException {
        Extent extent = ExtentLimit.first(image, offset, length);
        return extent.kind() == Extent.Kind.DATA ? 0 : extent.length();
    }

    private long computeLocked(Entry entry, long first, long end) throws BlockException {
        long losses = ledger.checksumLosses();
        long offset = first * BLOCK_BYTES;
        long length = Math.min(image.size(), end * BLOCK_BYTES) - offset;
        long holeEnd = Math.min(ledger.nextFault(first), first + holeBytes(offset, length) / BLOCK_BYTES);
        if (holeEnd > first) {
            checksums.zero(first, holeEnd);
            ledger.computed(entry, first, holeEnd, losses);
            return holeEnd;
        }
        ByteBuffer data = CopyBuffers.take();
        try {
            Inspection found = inspect(image, offset, data.limit((int) Math.min(length, data.capacity())));
            for (int index = 0; index < found.states().size(); index++) {
                long block = first + index;
                if (found.states().get(index) == BlockState.UNVERIFIED) {
                    checksums.write(block, new int[] {found.checksums().get(index)});
                }
                ledger.computed(entry, block, block + 1, losses);
                if (ledger.next(Entry.UNREADABLE, block).first() == block) {
                    // The drive may read it again later, and it has no checksum.
                    ledger.add(Entry.UNSETTLED, block, block + 1);
                }
            }
            return first + found.states().size();
        } finally {
            CopyBuffers.giveBack(data);
        }
    }
}
