package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import java.nio.ByteBuffer;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// Stands for a segment that cannot be opened. Every lookup in it fails.
///
/// @param bytes the size of the sealed file, or 0 if it was not sealed
/// @param cause what is wrong with the file
/// @param isDoubt whether it has no file, and stands for the changes that may have bypassed the journal
public record UnreadableSegment(Span span, long bytes, String cause, boolean isDoubt) implements Segment {
    static UnreadableSegment doubt(Span span) {
        return new UnreadableSegment(span, 0, "its image may have been changed by another program", true);
    }

    @Override
    public LongStream lostKeys() {
        return LongStream.empty();
    }

    @Override
    public @Nullable StartPoint start() {
        return null;
    }

    @Override
    public SavedRun next(long key) throws BlockException {
        throw damage().error();
    }

    @Override
    public void read(SavedRun run, long skip, ByteBuffer target) throws BlockException {
        throw damage().error();
    }

    @Override
    public void verify() {}

    @Override
    public Damage damage() {
        return isDoubt ? new Damage("this copy", cause) : describe(cause);
    }

    @Override
    public BlockException markDamaged(String other) {
        return damage().error();
    }

    @Override
    public int runs() {
        return 0;
    }
}
