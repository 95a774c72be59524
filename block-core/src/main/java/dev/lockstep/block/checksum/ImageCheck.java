package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.function.BiPredicate;
import java.util.function.LongPredicate;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Whether an image still has the data that a checksum file describes. Known bad blocks do not count.
public enum ImageCheck {
    /// Every block has a checksum, and matches it.
    MATCHES,
    /// The image matches wherever a checksum is known to be current. A blank image has such a checksum everywhere.
    MATCHES_PARTLY,
    /// A block differs or is unreadable, or a blank image lacks a current checksum.
    UNPROVEN;

    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.checksums");
    private static final int STEP_BYTES = 1 << 20;
    private static final int STEPS_PER_REPORT = 256;

    private static volatile Runnable progressListener = () -> {};

    /// Sets the action that every comparison in this process runs before each 256 MiB that it reads.
    public static void setProgressListener(Runnable listener) {
        progressListener = listener;
    }

    /// Reads the image's data up to the first difference. It writes nothing.
    ///
    /// @param isCurrent receives the label and the serial number of the checksum file
    /// @param crashMarks after a crash, whether the checksum at an offset may be out of date; otherwise null
    public static ImageCheck of(
            BlockDevice image,
            Path checksumFile,
            BiPredicate<Long, Long> isCurrent,
            @Nullable LongPredicate crashMarks) {
        try (FileDevice device = FileDevice.open(FileOptions.of(checksumFile).asReadOnly())) {
            HostFile file = HostFile.ofData(new Gate(device));
            ChecksumHeader header = ChecksumHeader.read(file).orElse(null);
            ChecksumFile checksums = new ChecksumFile(file, ChecksumHeader.BYTES, new ChecksumCache(1));
            if (header == null
                    || (header.isOpen() && crashMarks == null)
                    || !isCurrent.test(header.label(), header.serial())
                    || header.imageBytes() > image.size()
                    || !checksums.covers(Math.ceilDiv(header.imageBytes(), BLOCK_BYTES))) {
                return UNPROVEN;
            }
            LOG.info("reading {} to compare it with {}", image.description(), checksumFile);
            return compare(image, header, checksums, crashMarks);
        } catch (IOException e) {
            LOG.warn("cannot compare {} with its checksums: {}", image.description(), e.getMessage());
            return UNPROVEN;
        }
    }

    private static ImageCheck compare(
            BlockDevice image, ChecksumHeader header, ChecksumFile checksums, @Nullable LongPredicate crashMarks)
            throws IOException {
        BlockLedger ledger = new BlockLedger();
        ledger.load(header.entries());
        long end = header.imageBytes();
        boolean hasData = false;
        ByteBuffer data = ByteBuffer.allocateDirect(STEP_BYTES);
        for (long block = 0, steps = 0; block * BLOCK_BYTES < end; ) {
            long at = block * BLOCK_BYTES;
            Extent extent = ExtentLimit.first(image, at, end - at);
            if (extent.kind() != Extent.Kind.DATA && extent.length() >= STEP_BYTES) {
                long next = checksums.nextNonZero(block, extent.end() / BLOCK_BYTES);
                if (next > block) {
                    block = next;
                    continue;
                }
            }
            if (steps++ % STEPS_PER_REPORT == 0) {
                progressListener.run();
            }
            image.read(at, data.clear().limit((int) Math.min(STEP_BYTES, end - at)));
            int[] found = ChecksumFile.checksums(data.flip());
            int[] stored = checksums.read(block, found.length);
            for (int index = 0; index < found.length; index++, block++) {
                boolean isUnsettled = ledger.has(Entry.UNSETTLED, block)
                        || (crashMarks != null && crashMarks.test(block * BLOCK_BYTES));
                if (isUnsettled || ChecksumFile.matches(stored[index], found[index])) {
                    hasData |= found[index] != 0;
                } else if (ledger.nextFault(block) != block
                        && (!ledger.has(Entry.UNCHECKED, block)
                                || (stored[index] != 0 && header.trust() == Trust.FULL))) {
                    LOG.warn("{} differs from its checksums at offset {}", image.description(), block * BLOCK_BYTES);
                    return UNPROVEN;
                }
            }
        }
        LongStream offsets = LongStream.iterate(0, at -> at < end, at -> at + STEP_BYTES);
        boolean isCovered = ledger.runs(Entry.UNCHECKED).isEmpty()
                && ledger.runs(Entry.UNSETTLED).isEmpty()
                && (crashMarks == null || offsets.noneMatch(crashMarks));
        if (isCovered && crashMarks == null && end == image.size()) {
            return MATCHES;
        }
        return hasData || isCovered ? MATCHES_PARTLY : UNPROVEN;
    }
}
