package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.Chain.Boundary;
import dev.lockstep.block.journal.Chain.Link;
import dev.lockstep.block.journal.Segment.Span;
import dev.lockstep.block.journal.SegmentSource.Part;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// Copies the snapshots that a replica lacks, or has damaged, from another one.
///
/// An *anchor* is a boundary with the same content on both replicas: a durable one, or the one that the caller names.
/// The source's segments before an anchor lead back from its content
/// to the older snapshots, so they are valid here too. Each gap between anchors is copied, verified and then installed
/// in one change of the chain:
///
/// - If both replicas go from the same anchor to the next, the local segments in between are **replaced**. Adding only
///   the missing ones would be wrong for a cluster that has changed and changed back.
/// - Otherwise the source's snapshots are **inserted** before the anchor. The local snapshot before them receives the
///   anchor's content of every cluster that they hold, and so stays as it is. A damaged local copy of an
///   inserted snapshot is deleted in the same change.
///
/// Neither replica is locked meanwhile. If one of them merges or deletes, the gap is planned again, and the files that
/// have been copied are reused. A copy has the number of its original, so a later import continues it too, also after a
/// restart.
public final class SnapshotImport {
    /// Above any segment that a replica writes.
    private static final long SEGMENT_BYTES_MAX = 2 * SnapshotJournal.SEGMENT_BYTES;

    /// How often a gap is planned again without having copied another segment.
    private static final int ATTEMPTS_MAX = 8;

    private final SnapshotDevice device;
    private final SnapshotJournal journal;
    private final SegmentSource source;
    private final String named;
    private final Predicate<String> wanted;

    /// The verified copies that are not installed, by their number at the source.
    private final Map<Long, SealedSegment> copies = new HashMap<>();

    private int attempts;

    /// The source's segments for one gap.
    ///
    /// @param replaces whether they begin at an anchor, and replace the local ones from there on
    private record Gap(List<Part> parts, String anchor, boolean replaces) {}

    private SnapshotImport(SnapshotDevice device, SegmentSource source, String named, Predicate<String> wanted) {
        this.named = named;
        this.device = device;
        this.journal = device.journal;
        this.source = source;
        this.wanted = wanted;
    }

    /// Copies every wanted snapshot that is durable and undamaged at the source and precedes an anchor there. No local
    /// snapshot is lost. After a failure, the gaps that are complete stay installed.
    ///
    /// @param anchor a boundary that need not be durable, and at which both replicas have the same data
    /// @param wanted whether a snapshot should exist here. It must not block
    public static void run(SnapshotDevice device, SegmentSource source, String anchor, Predicate<String> wanted)
            throws IOException, InterruptedException {
        SnapshotImport work = new SnapshotImport(device, source, anchor, wanted);
        try {
            for (Gap gap = work.plan(); gap != null; gap = work.plan()) {
                if (++work.attempts > ATTEMPTS_MAX) {
                    throw new BlockException(Kind.GONE, "the snapshots keep changing while they are copied");
                }
                work.fill(gap);
            }
            work.deleteCopies();
        } catch (BlockException e) {
            if (e.kind() == Kind.NO_SPACE) {
                work.deleteCopies();
                device.deleteLeftovers();
            }
            throw e;
        } finally {
            work.copies.values().forEach(copy -> work.journal.leftovers.add(copy.span()));
            device.compactor.request();
        }
    }

    private void deleteCopies() {
        copies.values().forEach(journal::delete);
        copies.clear();
    }

    /// Returns the newest gap that needs the source's segments, and for which it has them.
    private @Nullable Gap plan() throws IOException, InterruptedException {
        List<Part> parts = source.parts();
        checkParts(parts);
        Chain chain = journal.chain();
        int[] anchors = IntStream.range(0, parts.size())
                .filter(index -> isAnchor(chain, parts.get(index)))
                .toArray();
        for (int index = anchors.length - 1; index >= 0; index--) {
            List<Part> between = parts.subList(index == 0 ? 0 : anchors[index - 1], anchors[index]);
            Gap gap = plan(chain, between, parts.get(anchors[index]).snapshot());
            if (gap != null) {
                return gap;
            }
        }
        return null;
    }

    private @Nullable Gap plan(Chain chain, List<Part> between, String anchor) {
        int start = between.size();
        while (start > 0 && between.get(start - 1).bytes() > 0) {
            start--;
        }
        List<Part> missing = between.subList(start, between.size()).stream()
                .dropWhile(part -> !isMissing(chain, part, anchor))
                .toList();
        if (start == 0
                && !between.isEmpty()
                && isAnchor(chain, between.getFirst())
                && isReplaceable(chain, between.getFirst().snapshot(), anchor)) {
            boolean isDamaged =
                    chain.links().subList(chain.indexOf(between.getFirst().snapshot()), chain.indexOf(anchor)).stream()
                            .anyMatch(Link::isDamaged);
            return isDamaged || !missing.isEmpty() ? new Gap(between, anchor, true) : null;
        }
        if (chain.indexOf(anchor) == 0) {
            // Each snapshot is installed by itself, so that an import from another replica can continue after it.
            int newest = IntStream.range(0, missing.size())
                    .filter(index -> isMissing(chain, missing.get(index), anchor))
                    .max()
                    .orElse(-1);
            return newest < 0 ? null : new Gap(missing.subList(newest, missing.size()), anchor, false);
        }
        return missing.isEmpty() ? null : new Gap(missing, anchor, false);
    }

    private boolean isAnchor(Chain chain, Part part) {
        int local = chain.indexOf(part.snapshot());
        return local >= 0
                && (part.snapshot().equals(named)
                        || (part.durable() && chain.boundary(local).durable()));
    }

    private boolean isWanted(Part part) {
        return part.durable() && !part.snapshot().isEmpty() && wanted.test(part.snapshot());
    }

    /// Whether a wanted snapshot is absent here, or is damaged and would be intact directly before an anchor.
    private boolean isMissing(Chain chain, Part part, String anchor) {
        int local = chain.indexOf(part.snapshot());
        return isWanted(part)
                && (local < 0
                        || (chain.boundary(local).durable()
                                && isDamaged(chain, part.snapshot())
                                && !isDamaged(chain, anchor)));
    }

    private static boolean isDamaged(Chain chain, String id) {
        return chain.links().stream().dropWhile(link -> !link.begins(id)).anyMatch(Link::isDamaged);
    }

    /// Whether one snapshot's epoch ends at an anchor, and the source's copy of it can serve the older snapshots.
    private static boolean isReplaceable(Chain chain, String id, String anchor) {
        int first = chain.indexOf(id);
        return first >= 0
                && chain.epochEnd(first) == chain.indexOf(anchor)
                && chain.links().subList(0, first).stream()
                        .map(Link::boundary)
                        .allMatch(it ->
                                it == null || it.size() <= chain.boundary(first).size());
    }

    private void checkParts(List<Part> parts) throws BlockException {
        List<String> ids =
                parts.stream().map(Part::snapshot).filter(id -> !id.isEmpty()).toList();
        boolean isValid = ids.stream().allMatch(SnapshotDevice.ID.asMatchPredicate())
                && ids.stream().distinct().count() == ids.size()
                && parts.stream().map(Part::number).distinct().count() == parts.size()
                && parts.stream().allMatch(it -> it.bytes() >= 0 && it.bytes() <= SEGMENT_BYTES_MAX && it.size() >= 0);
        if (!isValid) {
            throw new BlockException(Kind.INVALID, "the other replica's list of segments is invalid");
        }
    }

    /// Copies and installs a gap, unless either replica has changed it meanwhile.
    private void fill(Gap gap) throws IOException, InterruptedException {
        List<Segment> copied = new ArrayList<>();
        for (Part part : gap.parts) {
            if (part.size() > device.size()) {
                throw new BlockException(
                        Kind.INVALID, "the snapshot %s is larger than this replica".formatted(part.snapshot()));
            }
            SealedSegment copy = copies.containsKey(part.number()) ? copies.get(part.number()) : copy(part);
            if (copy == null) {
                return;
            }
            copies.put(part.number(), copy);
            copied.add(copy);
        }
        try (SegmentWriter preserved = new SegmentWriter(journal, device.space)) {
            boolean preserves = !gap.replaces && journal.chain().indexOf(gap.anchor) > 0;
            if (preserves) {
                preserve(gap.anchor, copied, preserved);
            }
            List<Link> bridge = preserved.finish();
            // The anchor may be a boundary that is not durable, and the copies depend on its content.
            device.flush();
            journal.exclusively(() -> install(gap, preserves, bridge, preserved));
        }
    }

    /// Returns null if the source no longer has the segment, or the copy is damaged.
    private @Nullable SealedSegment copy(Part part) throws IOException, InterruptedException {
        Span span = claim(part);
        SealedSegment verified = null;
        // A file is not continued after a failure of the local drive, which may have dropped some of its writes.
        boolean isResumable = false;
        try {
            long present = journal.blocking(() -> validBytes(span));
            try (BlockDevice target = journal.blocking(() -> present > 0
                    ? journal.directory.open(span.fileName())
                    : journal.directory.create(span.fileName()))) {
                HostFile file = HostFile.ofImage(new Gate(target));
                for (long at = present; at < part.bytes(); ) {
                    isResumable = true;
                    ByteBuffer data = source.read(part.number(), at);
                    isResumable = journal.isClosed();
                    int length = data.remaining();
                    if (length == 0 || length > part.bytes() - at || journal.isClosed()) {
                        return null;
                    }
                    device.space.admitCopy(length);
                    file.write(at, data);
                    at += length;
                }
                file.gate().resize(part.bytes());
                file.sync();
            }
            verified = journal.blocking(() -> verify(span));
            if (verified == null) {
                source.verify(part.number());
            } else {
                attempts = 0;
            }
            return verified;
        } finally {
            if (verified == null && (isResumable || Thread.currentThread().isInterrupted())) {
                journal.leftovers.add(span);
            } else if (verified == null) {
                journal.directory.delete(span.fileName());
            }
        }
    }

    /// Returns the name for the copy of a segment: its own number, or the next one that is not in use.
    private Span claim(Part part) throws BlockException {
        Set<Span> used = new HashSet<>();
        copies.values().forEach(copy -> used.add(copy.span()));
        journal.exclusively(() -> journal.chain().files().forEach(segment -> used.add(segment.span())));
        Span span = LongStream.iterate(part.number(), it -> it + 1)
                .mapToObj(Span::of)
                .filter(it -> !used.contains(it))
                .findFirst()
                .orElseThrow();
        journal.exclusively(() -> journal.leftovers.remove(span));
        return span;
    }

    /// Returns the size of the intact entries at the start of a file; 0 if it does not exist.
    private long validBytes(Span span) throws IOException {
        try (FileContents file = journal.directory.contents(span.fileName())) {
            long at = 0;
            for (JournalEntry entry; (entry = JournalEntry.readable(file, at)) != null; ) {
                at += entry.bytes();
            }
            return at;
        } catch (NoSuchFileException _) {
            return 0;
        }
    }

    private @Nullable SealedSegment verify(Span span) throws IOException {
        try {
            SealedSegment segment = SealedSegment.open(journal.directory, span);
            if (segment != null) {
                segment.verify();
            }
            return segment == null || segment.isDamaged() ? null : segment;
        } catch (BlockException e) {
            if (e.kind() != Kind.CORRUPT) {
                throw e;
            }
            return null;
        }
    }

    /// Saves the anchor's content of the clusters in some segments.
    private void preserve(String anchor, List<Segment> copied, SegmentWriter target)
            throws IOException, InterruptedException {
        try (BlockDevice view = device.view(anchor)) {
            for (long at = 0; at < view.size(); ) {
                long from = at;
                List<Extent> ranges = journal.blocking(() -> SnapshotDevice.savedRanges(copied, from, view.size()));
                for (Extent range : ranges) {
                    if (Thread.interrupted()) {
                        throw new InterruptedException();
                    }
                    target.save(view, range.offset(), range.end(), () -> !isDamaged(journal.chain(), anchor));
                }
                at = ranges.isEmpty()
                        ? view.size()
                        : Math.ceilDiv(ranges.getLast().end(), CLUSTER_BYTES) * CLUSTER_BYTES;
            }
        } finally {
            copied.forEach(segment -> ((SealedSegment) segment).closeFile());
        }
    }

    /// @param preserves whether the bridge was written, because there was an older local snapshot
    private void install(Gap gap, boolean preserves, List<Link> bridge, SegmentWriter bridgeFiles) throws IOException {
        Chain chain = journal.chain();
        int to = chain.indexOf(gap.anchor);
        String first = gap.parts.getFirst().snapshot();
        if (to < 0 || (gap.replaces ? !isReplaceable(chain, first, gap.anchor) : to > 0 && !preserves)) {
            return;
        }
        int from = gap.replaces ? chain.indexOf(first) : to;
        List<Link> links = new ArrayList<>(bridge);
        for (Part part : gap.parts) {
            Boundary boundary = null;
            if (gap.replaces && part.snapshot().equals(first)) {
                boundary = chain.boundary(from);
            } else if (isMissing(chain, part, gap.anchor)) {
                boundary = new Boundary(part.snapshot(), part.size(), true);
            }
            // The source may not have finished its own merges.
            links.add(new Link(Objects.requireNonNull(copies.remove(part.number())), boundary, boundary == null));
        }
        bridgeFiles.keep();
        attempts = 0;
        // Only the first part can be here already, because it would otherwise be an anchor.
        boolean supersedes = !gap.replaces && isMissing(chain, gap.parts.getFirst(), gap.anchor);
        journal.update(it -> it.replace(from, to, links)
                .mapLinks(link -> supersedes && link.begins(first) && !links.contains(link)
                        ? new Link(link.segment(), null, true)
                        : link));
        // Links before the first boundary are not part of the chain.
        links.stream()
                .filter(link -> journal.chain().segment(link.number()) == null)
                .forEach(link -> journal.delete(link.segment()));
    }
}
