package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.Urls;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Decides whether a target may be overwritten: it is blank, or the operator has forced the operation.
///
/// A check reads every range that the target does not report as zeroes, up to the first data. It blocks.
///
/// @param forceOption the option that forces the operation, as the error names it
public record BlankCheck(boolean isForced, String forceOption, Observer observer) {
    /// Accepts every target.
    public static final BlankCheck FORCED = new BlankCheck(true, "");

    private static final Logger LOG = LoggerFactory.getLogger(BlankCheck.class);
    private static final int PIECE_BYTES = 1 << 20;
    private static final long ERASED_BYTES = 1L << 30;

    /// How many allocated pieces [#isBlank] reads. A device has no holes, and could take hours.
    private static final int PIECES_MAX = 256;

    private static final Duration FIRST_REPORT = Duration.ofSeconds(3);
    private static final Duration REPORT_INTERVAL = Duration.ofSeconds(30);

    /// Follows a check, on the thread that runs it.
    public interface Observer {
        /// Never cancels the check.
        Observer NONE = () -> {};

        /// Runs before each read, and fails to cancel the check.
        void beforeRead() throws IOException;

        /// Shows the operator the progress of a long check.
        default void report(String progress) {
            LOG.warn(progress);
        }
    }

    /// Creates a check that logs its progress.
    public BlankCheck(boolean isForced, String forceOption) {
        this(isForced, forceOption, Observer.NONE);
    }

    /// Returns the check for an operation that QEMU has too. Under a link with QEMU's name, it accepts every target.
    public static BlankCheck of(boolean isForced, String forceOption) {
        return new BlankCheck(isForced || QemuLink.isUsed(), forceOption);
    }

    /// Fails unless a new image may replace the content of a file, a device or an export. It must hold only zeroes, or
    /// an [EmptyImage].
    ///
    /// @param name the file name or URI of the storage
    public void requireBlank(Gate storage, String name) throws IOException {
        boolean _ = admit(storage, name);
    }

    /// Fails as [#requireBlank] does, and returns whether the storage has been found to hold only zeroes.
    public boolean admit(Gate storage, String name) throws IOException {
        if (isForced) {
            return false;
        }
        long data = findData(storage, name, 0, storage.size());
        if (data < storage.size() && !new EmptyImage(storage, name, this).isProven(data)) {
            throw refusal(name);
        }
        return data == storage.size();
    }

    /// Zeroes all of a device or an export that this check has accepted.
    public void erase(Gate storage) throws BlockException {
        Reporter reporter = new Reporter("erasing " + storage.description(), "", storage.size());
        for (long at = 0; at < storage.size(); at += ERASED_BYTES) {
            reporter.update(at);
            storage.zero(at, Math.min(ERASED_BYTES, storage.size() - at), WriteFlag.UNMAP);
        }
    }

    /// Fails unless a range of an open disk may be overwritten. It must read as zeroes.
    public void requireZeroes(Gate disk, String name, long start, long end) throws IOException {
        if (!isForced && findData(disk, name, start, end) < end) {
            throw refusal(name);
        }
    }

    /// Returns whether a disk holds only zeroes, after a bounded number of reads. A disk that cannot be read is not
    /// blank.
    ///
    /// @param needsProof whether a disk with more allocated zeroes than are examined counts as having data
    public static boolean isBlank(Gate disk, boolean needsProof) {
        Scan scan = new Scan(disk, 0, disk.size());
        try {
            for (int count = 0; count < PIECES_MAX && scan.hasNext(); count++) {
                if (!scan.skipZeroes()) {
                    return false;
                }
            }
            return !scan.hasNext() || !needsProof;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Returns the offset of the first byte in a range that is not zero, or `end`.
    long findData(Gate disk, String name, long start, long end) throws IOException {
        Scan scan = new Scan(disk, start, end);
        Reporter reporter =
                new Reporter("checking that %s is blank".formatted(name), ". To skip this, pass " + forceOption, end);
        while (scan.hasNext()) {
            observer.beforeRead();
            reporter.update(scan.offset);
            try {
                if (!scan.skipZeroes()) {
                    return scan.offset;
                }
            } catch (BlockException e) {
                throw new BlockException(
                        e.kind(),
                        "cannot check that %s is blank: %s. Choose another target, or pass %s to overwrite it"
                                .formatted(name, e.getMessage(), forceOption),
                        e);
            }
        }
        return end;
    }

    private BlockException refusal(String name) {
        return new BlockException(
                Kind.DENIED,
                "%s contains data. Choose another target, or pass %s to overwrite it".formatted(name, forceOption));
    }

    /// Reports the progress of a task that takes long.
    private final class Reporter {
        private final String task;
        private final String advice;
        private final long totalBytes;
        private long nextNanos = System.nanoTime() + FIRST_REPORT.toNanos();

        Reporter(String task, String advice, long totalBytes) {
            this.task = Urls.redact(task);
            this.advice = advice;
            this.totalBytes = totalBytes;
        }

        void update(long doneBytes) {
            if (System.nanoTime() - nextNanos > 0) {
                observer.report(
                        "%s: %s of %s%s".formatted(task, Sizes.human(doneBytes), Sizes.human(totalBytes), advice));
                nextNanos = System.nanoTime() + REPORT_INTERVAL.toNanos();
            }
        }
    }

    /// A position in a range. All bytes of the range before `offset` are zero.
    private static final class Scan {
        private final ByteBuffer piece = ByteBuffer.allocate(PIECE_BYTES);
        private final Gate disk;
        private final long end;
        private long offset;

        Scan(Gate disk, long start, long end) {
            this.disk = disk;
            this.end = end;
            offset = ExtentLimit.firstData(disk, start);
        }

        boolean hasNext() {
            return offset < end;
        }

        /// Reads one piece, and skips the holes behind it. Returns false if it has stopped at data.
        boolean skipZeroes() throws BlockException {
            disk.read(offset, piece.clear().limit((int) Math.min(PIECE_BYTES, end - offset)));
            int data = Zeroes.firstOther(piece.flip());
            offset = data < 0 ? ExtentLimit.firstData(disk, offset + piece.limit()) : offset + data;
            return data < 0;
        }
    }
}
