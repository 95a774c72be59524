package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.journal.OpenSegment;
import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.Segment.Span;
import dev.lockstep.block.journal.SegmentDirectory;
import dev.lockstep.block.journal.UnreadableSegment;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Selects the valid segments among the files that a crash may leave. These can include an unsealed segment, a
/// deleted one that has reappeared, and the inputs of a merge. A file that is missing or cannot be opened becomes an
/// [UnreadableSegment]. The older files stay, so that restoring it brings their recovery points back.
final class JournalFiles {
    private static final Logger LOG = LoggerFactory.getLogger(JournalFiles.class);

    private JournalFiles() {}

    /// How far the journal is known to have reached.
    ///
    /// @param created the number of a segment whose first entry was durable, or 0
    /// @param sealed the number of a segment whose index was durable, or 0
    record End(long created, long sealed) {}

    /// Returns the segments, oldest first and without gaps, and deletes what a crash has left over.
    static List<Segment> open(SegmentDirectory directory, End end) throws IOException {
        return open(directory, new Span(0, Long.MAX_VALUE), end);
    }

    /// Returns what the directory now holds in the place of a damaged segment, oldest first and without gaps.
    static List<Segment> reopen(SegmentDirectory directory, Span span) throws IOException {
        List<Segment> found = open(directory, span, new End(span.last(), span.last()));
        long first = found.getFirst().span().first();
        if (first > span.first()) {
            found.addFirst(missing(span.first(), first - 1));
        }
        return found;
    }

    private static List<Segment> open(SegmentDirectory directory, Span range, End end) throws IOException {
        List<Span> spans = directory.names().stream()
                .map(Span::parse)
                .filter(Objects::nonNull)
                .filter(span -> range.first() <= span.first() && span.last() <= range.last())
                .sorted(Comparator.comparingLong(Span::last).reversed().thenComparingLong(Span::first))
                .toList();
        List<Segment> found = new ArrayList<>();
        long expected = end.created;
        for (Span span : spans) {
            if (!found.isEmpty() && span.last() > expected) {
                if (!found.getLast().isDamaged()) {
                    delete(directory, span);
                }
                continue;
            }
            Segment segment = open(directory, span, spans, found.isEmpty() ? end : new End(expected, expected));
            if (segment != null) {
                if (span.last() < expected) {
                    found.add(missing(span.last() + 1, expected));
                }
                found.add(segment);
                expected = span.first() - 1;
            }
        }
        if (found.isEmpty() && expected > 0) {
            found.add(missing(Math.max(1, range.first()), expected));
        }
        return found.reversed();
    }

    /// Opens a segment and seals it if necessary. A crash can leave the newest segment unsealed, or a merged one
    /// whose inputs still exist. Any other segment must be complete.
    ///
    /// @return null if the journal does without the file
    private static @Nullable Segment open(SegmentDirectory directory, Span span, List<Span> all, End end)
            throws IOException {
        List<Span> inputs = span.isMerged()
                ? all.stream()
                        .filter(it -> span.first() <= it.first() && it.last() <= span.last() && !it.equals(span))
                        .toList()
                : List.of();
        Segment segment;
        try {
            segment = SealedSegment.open(directory, span, false);
            if (segment == null && inputs.isEmpty()) {
                OpenSegment begun = OpenSegment.recover(directory, span, !span.isMerged() && span.last() > end.sealed);
                segment = begun == null ? null : begun.seal();
            } else if (segment != null && !inputs.isEmpty()) {
                segment.verify();
            }
            if (segment == null) {
                if (inputs.isEmpty() && span.last() <= end.created) {
                    throw span.damaged();
                }
                delete(directory, span);
                return null;
            }
        } catch (BlockException | UncheckedIOException e) {
            if (e instanceof BlockException failure && failure.kind() != BlockException.Kind.CORRUPT) {
                throw failure;
            }
            segment = new UnreadableSegment(
                    span, directory.size(span.fileName()), "it is unreadable or does not match its checksums", false);
        }
        long covered =
                inputs.stream().mapToLong(it -> it.last() - it.first() + 1).sum();
        return segment.isDamaged() && covered > span.last() - span.first() ? null : segment;
    }

    private static Segment missing(long first, long last) {
        String cause = first == last ? Segment.MISSING : "the files of this range of numbers are missing";
        return new UnreadableSegment(new Span(first, last), 0, cause, false);
    }

    private static void delete(SegmentDirectory directory, Span span) throws IOException {
        LOG.info("deleting {}, which is not part of the journal", span.fileName());
        directory.delete(span.fileName());
    }
}
