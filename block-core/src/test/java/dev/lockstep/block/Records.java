package dev.lockstep.block;

import dev.lockstep.block.WriteRecord.Progress;
import dev.lockstep.block.filter.FilterDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;

/// Executes writes as an event loop does, for tests that have no server.
public final class Records {
    /// As with the watchdog, a write whose step takes longer continues without it.
    private static final Duration LATE = Duration.ofMillis(50);

    private Records() {}

    /// Returns a view that takes turns: a blocking write, two records, and a record that gets a thread at once.
    public static BlockDevice alternating(BlockDevice device) {
        AtomicInteger turns = new AtomicInteger();
        return new FilterDevice(device) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                Records.write(child, offset, source, flags, turns.getAndIncrement());
            }
        };
    }

    /// Writes in the way that [#alternating] uses for a turn.
    public static void write(BlockDevice device, long offset, ByteBuffer source, Set<WriteFlag> flags, long turn)
            throws BlockException {
        WriteRecord record = new WriteRecord();
        Pending started = turn % 4 != 0 && flags.isEmpty() ? device.startWriteNow(record, offset, source) : null;
        if (started == null) {
            device.write(offset, source, flags);
            return;
        }
        if (turn % 4 == 3 || !runParts(record)) {
            record.leave();
        }
        started.await();
        source.position(source.limit());
    }

    private static boolean runParts(WriteRecord record) {
        Runnable steps = () -> {
            record.send();
            record.writeLocally();
        };
        for (Runnable next = steps; endsInTime(next); ) {
            Progress progress = record.progress();
            if (progress == Progress.REPLIED) {
                record.advance();
                next = steps;
            } else if (progress == Progress.WAITING) {
                next = () -> record.replies().forEach(WriteRecord.Reply::readConnection);
            } else {
                return progress == Progress.COMPLETE;
            }
        }
        return false;
    }

    private static boolean endsInTime(Runnable step) {
        Thread thread = Thread.ofPlatform().daemon().start(step);
        return Uninterruptible.await(() -> thread.join(LATE));
    }
}
