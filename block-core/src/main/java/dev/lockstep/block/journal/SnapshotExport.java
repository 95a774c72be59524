package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.journal.Chain.Boundary;
import dev.lockstep.block.journal.Chain.Link;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.List;

/// Offers the sealed segments of a [SnapshotDevice] to other replicas. It holds no state and delays no deletion.
/// Thread-safe.
public final class SnapshotExport implements SegmentSource {
    private final SnapshotJournal journal;

    public SnapshotExport(SnapshotDevice device) {
        journal = device.journal;
    }

    @Override
    public List<Part> parts() throws BlockException {
        journal.exclusively(() -> journal.trySeal(false));
        return journal.chain().links().stream().map(SnapshotExport::part).toList();
    }

    private static Part part(Link link) {
        long bytes = link.segment() instanceof SealedSegment sealed && !link.isDamaged() ? sealed.bytes() : 0;
        Boundary boundary = link.boundary();
        return boundary == null
                ? new Part(link.number(), bytes, "", 0, false)
                : new Part(link.number(), bytes, boundary.id(), boundary.size(), boundary.durable());
    }

    @Override
    public ByteBuffer read(long number, long offset) throws BlockException {
        return journal.reading(() -> {
            if (!(journal.chain().segment(number) instanceof SealedSegment sealed)
                    || offset < 0
                    || offset >= sealed.bytes()) {
                return JournalEntry.NOTHING;
            }
            try (FileContents contents =
                    journal.directory.contents(sealed.span().fileName())) {
                return JournalEntry.copy(contents, offset, (int) Math.min(READ_BYTES_MAX, sealed.bytes() - offset));
            } catch (IndexOutOfBoundsException | UncheckedIOException _) {
                throw sealed.markDamaged("it is truncated, or the drive cannot read it");
            }
        });
    }

    @Override
    public void verify(long number) throws BlockException {
        journal.verify(number);
    }
}
