package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.checksum.SectorSeals.SECTOR_BLOCKS;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.checksum.SectorSeals.Seal;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.function.BiPredicate;
import java.util.function.LongConsumer;
import java.util.stream.LongStream;

/// What one replica's checksums contribute to a [BlockVerdict]. Thread-safe.
///
/// A block begins at its buffer's position, and the caller keeps writes to it away.
public final class BlockEvidence {
    private final BlockDevice image;
    private final ChecksumFile checksums;
    private final BlockLedger ledger;
    private final CheckedBlocks blocks;

    BlockEvidence(BlockDevice image, ChecksumStore store, CheckedBlocks blocks) {
        this.image = image;
        this.checksums = store.checksums;
        this.ledger = store.ledger;
        this.blocks = blocks;
    }

    /// Whether the block at an offset has a stored checksum that some data matches.
    public boolean matches(long offset, ByteBuffer block) throws BlockException {
        long number = offset / BLOCK_BYTES;
        int stored = checksums.read(number, 1)[0];
        return ChecksumFile.matches(stored, block, block.position()) && blocks.isChecksum(number, stored);
    }

    /// Whether the block at an offset has a stored checksum that some data does not match.
    public boolean isMismatch(long offset, ByteBuffer block) throws BlockException {
        long number = offset / BLOCK_BYTES;
        int stored = blocks.stored(number);
        return !ChecksumFile.matches(stored, block, block.position()) && blocks.isChecksum(number, stored);
    }

    /// Whether a copy is what this replica has last written to the block at an offset, even if that is unchecked or
    /// unsettled. An erased checksum shows nothing, and neither does one that may be older than the disk.
    public boolean isLastWritten(long offset, ByteBuffer copy) throws BlockException {
        return ledger.trust() == Trust.FULL && blocks.stored(offset / BLOCK_BYTES) != 0 && matches(offset, copy);
    }

    /// Returns a number that grows whenever a read accepts a mismatch that no crash explains. It does not block.
    public long acceptedMismatches() {
        return blocks.acceptedMismatches.get();
    }

    /// Returns what the checksum shows about data that a read of the block at an offset has returned.
    public Check check(long offset, ByteBuffer block) throws BlockException {
        long number = offset / BLOCK_BYTES;
        if (ledger.has(Entry.UNSETTLED, number)) {
            return matches(offset, block) ? Check.MATCHING : Check.UNSETTLED;
        }
        if (ledger.has(Entry.UNCHECKED, number)) {
            return Check.UNCHECKED;
        }
        return ledger.has(Entry.UNDECIDED, number) ? Check.DISPUTED : Check.CHECKED;
    }

    /// Whether the block at an offset lacks a checksum, and is not merely unsettled. It does not block.
    public boolean isUnchecked(long offset) {
        return ledger.has(Entry.UNCHECKED, offset / BLOCK_BYTES);
    }

    /// Whether a range has a block that lacks a checksum. It does not block.
    public boolean hasUnchecked(long offset, long length) {
        return ledger.next(Entry.UNCHECKED, offset / BLOCK_BYTES).first() < Math.ceilDiv(offset + length, BLOCK_BYTES);
    }

    /// Whether a range has a block whose reads accept a mismatch. It does not block.
    public boolean hasUnverified(long offset, long length) {
        long first = offset / BLOCK_BYTES;
        long next = Math.min(
                ledger.next(Entry.UNSETTLED, first).first(),
                ledger.next(Entry.UNCHECKED, first).first());
        return next < Math.ceilDiv(offset + length, BLOCK_BYTES);
    }

    /// Fails with `IO` if a range has a mismatch that only a crash excuses. Writes may run concurrently.
    public void requireMatch(long offset, long length) throws BlockException {
        long end = Math.min(image.size(), Math.ceilDiv(offset + length, BLOCK_BYTES) * BLOCK_BYTES);
        ByteBuffer data = CopyBuffers.take();
        try {
            for (long at = offset / BLOCK_BYTES * BLOCK_BYTES; at < end; at += data.limit()) {
                requireMatch(at, data.limit((int) Math.min(data.capacity(), end - at)));
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// Passes on the offset of each block with a mismatch that only a crash excuses. Writes may run concurrently.
    ///
    /// @param isWanted receives an offset and a length, and returns whether any block of that range is of interest
    public void forEachMismatch(BiPredicate<Long, Long> isWanted, LongConsumer found) throws BlockException {
        ByteBuffer data = CopyBuffers.take();
        try {
            for (Run run = ledger.next(Entry.UNSETTLED, 0); run.first() < Math.ceilDiv(image.size(), BLOCK_BYTES); ) {
                long at = run.first() * BLOCK_BYTES;
                long length = Math.min(data.capacity(), Math.min(image.size(), run.end() * BLOCK_BYTES) - at);
                if (isWanted.test(at, length) && !isCheckedHole(at, length)) {
                    mismatches(at, data.limit((int) length))
                            .filter(it -> isWanted.test(it, 1L))
                            .forEach(found);
                }
                run = ledger.next(Entry.UNSETTLED, Math.ceilDiv(at + length, BLOCK_BYTES));
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    private boolean isCheckedHole(long offset, long length) throws BlockException {
        long end = Math.ceilDiv(offset + length, BLOCK_BYTES);
        return checksums.nextNonZero(offset / BLOCK_BYTES, end) >= end && blocks.holeBytes(offset, length) == length;
    }

    private LongStream mismatches(long offset, ByteBuffer data) throws BlockException {
        try (var _ = blocks.ranges.shared(offset, data.limit())) {
            List<BlockState> states = blocks.inspect(image, offset, data).states();
            LongStream.Builder found = LongStream.builder();
            for (int index = 0; index < states.size(); index++) {
                long number = offset / BLOCK_BYTES + index;
                if (states.get(index) == BlockState.UNVERIFIED && !ledger.has(Entry.UNCHECKED, number)) {
                    found.add(number * BLOCK_BYTES);
                }
            }
            return found.build();
        }
    }

    private void requireMatch(long offset, ByteBuffer data) throws BlockException {
        OptionalLong first = mismatches(offset, data).findFirst();
        if (first.isPresent()) {
            throw BlockException.at(
                    BlockException.Kind.IO,
                    image,
                    "read",
                    first.getAsLong(),
                    BLOCK_BYTES,
                    "the block does not match its checksum after a crash; wait until this replica is in sync");
        }
    }

    /// Returns the checksum that identifies the right data of the bad block at an offset even in an outdated copy; 0 if
    /// there is none. Data in what should be a hole has none, because its checksum may have been erased instead.
    /// If the stored checksum may be damaged, the block's own data identifies it.
    public int proof(long offset) throws BlockException {
        long number = offset / BLOCK_BYTES;
        // A clone's block can also be bad in its origin, about which this image's checksum shows nothing.
        OptionalInt expected = ledger.nextFault(number) == number ? blocks.expected(number) : OptionalInt.empty();
        if (expected.isPresent() && blocks.hasBrokenSeal(number)) {
            return blocks.alternative(number).stream()
                    .map(ChecksumFile::asWritten)
                    .findAny()
                    .orElse(0);
        }
        return expected.isPresent() && ledger.has(Entry.UNREADABLE, number)
                ? ChecksumFile.asWritten(expected.getAsInt())
                : expected.orElse(0);
    }

    /// Whether [#renewSeals] may have anything to do. It does not block.
    public boolean hasDoubtedChecksums() {
        return nextToSeal(0) < Long.MAX_VALUE;
    }

    /// Returns the next sector of checksums that is not intact and can be sealed, or [Long#MAX_VALUE].
    private long nextToSeal(long from) {
        long sector = checksums.seals.nextDoubted(from);
        while (sector < Long.MAX_VALUE && hasDoubtedFault(sector)) {
            sector = checksums.seals.nextDoubted(sector + 1);
        }
        return sector;
    }

    /// Whether a sector has a known bad block whose checksum may be damaged.
    private boolean hasDoubtedFault(long sector) {
        long end = (sector + 1) * SECTOR_BLOCKS;
        return LongStream.iterate(
                        ledger.nextFault(sector * SECTOR_BLOCKS), it -> it < end, it -> ledger.nextFault(it + 1))
                .anyMatch(block -> checksums.seals.of(block) == Seal.BROKEN);
    }

    /// Compares some of the checksums that are in doubt with the image, which reads up to 4 MiB. It seals
    /// those that are right, and records the bad blocks of the others. Writes may run concurrently.
    public void renewSeals() throws BlockException {
        ByteBuffer data = CopyBuffers.take();
        try {
            long sector = nextToSeal(0);
            for (int step = 0; step < SectorSeals.PAGE_SECTORS && sector < Long.MAX_VALUE; step++) {
                long from = sector * SECTOR_BLOCKS * BLOCK_BYTES;
                long end = Math.min(image.size(), from + SECTOR_BLOCKS * BLOCK_BYTES);
                boolean isRight = true;
                for (long at = from; at < end; at += data.limit()) {
                    data.limit((int) Math.min(data.capacity(), end - at));
                    try (var _ = blocks.ranges.shared(at, data.limit())) {
                        List<BlockState> states =
                                blocks.inspect(image, at, data).states();
                        for (int index = 0; index < states.size(); index++) {
                            isRight &= states.get(index) != BlockState.BAD
                                    || !blocks.hasBrokenSeal(at / BLOCK_BYTES + index);
                        }
                    }
                }
                if (isRight) {
                    long first = sector * SECTOR_BLOCKS;
                    checksums.reseal(sector, () -> checksums.seals.trust(first, first + SECTOR_BLOCKS));
                }
                sector = nextToSeal(sector + 1);
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// Returns what the checksum of the block at an offset shows about another replica's copy, if the block is bad.
    public Proof weigh(long offset, ByteBuffer copy) throws BlockException {
        long number = offset / BLOCK_BYTES;
        if (ledger.nextFault(number) != number || blocks.expected(number).isEmpty()) {
            return Proof.NONE;
        }
        int checksum = ChecksumFile.checksum(copy, copy.position());
        if (blocks.alternative(number).equals(OptionalInt.of(checksum))) {
            return Proof.CONFIRMED;
        }
        if (blocks.hasBrokenSeal(number)) {
            // The checksum may be that of an older write, which an outdated copy still has.
            return Proof.NONE;
        }
        int proof = proof(offset);
        if (proof != 0 && ChecksumFile.matches(proof, checksum)) {
            return Proof.CONFIRMED;
        }
        boolean isInImage = blocks.found(number).equals(OptionalInt.of(checksum));
        if (proof == 0) {
            return isInImage ? Proof.CONFIRMED : Proof.NONE;
        }
        // The checksum is more likely to be wrong than two equal copies, unless they are zeroes.
        return isInImage && checksum != 0 && !ledger.has(Entry.LOST, number) ? Proof.NONE : Proof.REFUTED;
    }
}
