package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.hub.Segment.Span;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds the segments that count among the files that a crash may leave: one that is not complete,
/// one that was deleted and came back, those that a merged one replaced.
final class JournalFiles {
    private static final Logger LOG = LoggerFactory.getLogger(JournalFiles.class);

    private JournalFiles() {}

    /// The segments that are there, oldest first and without gaps. Other files are deleted.
    ///
    /// @throws IOException also if one is damaged
    static List<SealedSegment> complete(Folder folder) throws IOException {
        List<Span> spans = folder.names().stream()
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
                segment = follows ? complete(folder, span, spans, found.isEmpty()) : null;
            } catch (InternalError e) {
                // The JVM's for a mapped file that cannot be read.
                throw new IOException(span.damaged().getMessage(), e);
            }
            if (segment == null) {
                LOG.info("{} is not part of the journal", span.fileName());
                folder.delete(span.fileName());
            } else {
                found.addFirst(segment);
            }
        }
        return List.copyOf(found);
    }

    /// A crash leaves the newest segment without its end, and a merged one while its parts are
    /// still there. Every other was complete, and the moments before it need all of it.
    private static @Nullable SealedSegment complete(Folder folder, Span span, List<Span> all, boolean isNewest)
            throws IOException {
        SealedSegment complete = SealedSegment.open(folder, span);
        if (complete != null) {
            return complete;
        }
        if (span.isMerged()) {
            if (all.stream().filter(other -> other.last() == span.last()).count() > 1) {
                return null;
            }
            throw span.damaged();
        }
        OpenSegment begun = OpenSegment.recover(folder, span, isNewest);
        return begun == null ? null : begun.seal();
    }
}
