package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.journal.OpenSegment;
import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment.Span;
import dev.lockstep.block.journal.SegmentDirectory;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Selects the valid segments among the files that a crash may leave. These can include an unsealed segment, a
/// deleted one that has reappeared, and the inputs of a merge.
final class JournalFiles {
    private static final Logger LOG = LoggerFactory.getLogger(JournalFiles.class);

    private JournalFiles() {}

    /// Returns the segments, oldest first and without gaps, and deletes the other segment files.
    ///
    /// @throws IOException also if a segment is damaged
    static List<SealedSegment> complete(SegmentDirectory directory) throws IOException {
        List<Span> spans = directory.names().stream()
                .map(Span::parse)
                .filter(Objects::nonNull)
                .sorted(Comparator.comparingLong(Span::last).reversed().thenComparingLong(Span::first))
                .toList();
        Deque<SealedSegment> found = new ArrayDeque<>();
        for (Span span : spans) {
            boolean follows =
                    found.isEmpty() || span.last() == found.getFirst().span().first() - 1;
            SealedSegment segment;
            try {
                segment = follows ? complete(directory, span, spans, found.isEmpty()) : null;
            } catch (UncheckedIOException e) {
                throw damaged(span, e);
            } catch (BlockException e) {
                throw e.kind() == BlockException.Kind.CORRUPT ? damaged(span, e) : e;
            }
            if (segment == null) {
                LOG.info("deleting {}, which is not part of the journal", span.fileName());
                directory.delete(span.fileName());
            } else {
                found.addFirst(segment);
            }
        }
        return List.copyOf(found);
    }

    private static IOException damaged(Span span, Throwable cause) {
        return new IOException(
                ("%s in the machine's directory is damaged. Restore the file, or delete it and all older undo "
                                + "files, which discards the recovery points up to it")
                        .formatted(span.fileName()),
                cause);
    }

    /// Opens a segment and seals it if necessary. A crash can leave the newest segment unsealed, or a merged one
    /// whose inputs still exist. Any other segment must be complete.
    private static @Nullable SealedSegment complete(
            SegmentDirectory directory, Span span, List<Span> all, boolean isNewest) throws IOException {
        SealedSegment complete = SealedSegment.open(directory, span);
        if (complete != null) {
            return complete;
        }
        if (span.isMerged()) {
            if (all.stream().filter(other -> other.last() == span.last()).count() > 1) {
                return null;
            }
            throw span.damaged();
        }
        OpenSegment begun = OpenSegment.recover(directory, span, isNewest);
        return begun == null ? null : begun.seal();
    }
}
