package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.client.FlushTracker.Tracked;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A few blocks of an export, by which a new connection recognises the disk. NBD has no identifiers. Thread-safe.
final class DiskSamples {
    static final int ALL_DATA = -1;
    private static final int SLOTS = 31;

    /// A slot keeps its block until that is overwritten, so most requests copy nothing.
    private final Map<Long, Sample> slots = new ConcurrentHashMap<>();

    /// The command whose data is sampled: `CMD_READ`, `CMD_WRITE`, or [#ALL_DATA] for both.
    final int sampled;

    private final int blockBytes;

    private static final class Sample {
        final long offset;
        final ByteBuffer bytes;
        volatile boolean isAcknowledged;
        volatile boolean isDurable;

        Sample(long offset, int length) {
            this.offset = offset;
            bytes = ByteBuffer.allocate(length);
        }
    }

    DiskSamples(int sampled, RemoteExport export) {
        this.sampled = sampled;
        blockBytes = Math.max(UnflushedWrites.BLOCK_BYTES, export.minimumBlock());
    }

    /// Sends a request, and updates the samples.
    Pending start(Supplier<Pending> send, int command, long offset, long length, @Nullable ByteBuffer payload) {
        if (command == NbdProtocol.CMD_FLUSH) {
            List<Sample> covered =
                    slots.values().stream().filter(it -> it.isAcknowledged).toList();
            return new Tracked(send.get(), () -> covered.forEach(it -> it.isDurable = true), _ -> {});
        }
        if (command != NbdProtocol.CMD_READ) {
            slots.values().removeIf(it -> it.offset < offset + length && offset < it.offset + it.bytes.capacity());
        }
        long slot = offset / blockBytes % SLOTS;
        if ((command != sampled && sampled != ALL_DATA) || payload == null || slots.containsKey(slot)) {
            return send.get();
        }
        int size = (int) Math.min(length, blockBytes);
        ByteBuffer first = payload.slice(payload.position(), size);
        Sample sample = new Sample(offset, size);
        slots.put(slot, sample);
        Runnable keep = () -> {
            if (sample.isAcknowledged) {
                return;
            } else if (sample.bytes.equals(first)) {
                // A blank disk has zeroes too.
                slots.remove(slot, sample);
            }
            sample.bytes.put(0, first, 0, size);
            sample.isDurable = command == NbdProtocol.CMD_READ;
            sample.isAcknowledged = true;
        };
        return new Tracked(send.get(), keep, _ -> slots.remove(slot, sample));
    }

    /// Returns whether a new connection shows the durable samples, and drops the others.
    boolean match(NbdConnection fresh) throws BlockException {
        slots.values().removeIf(it -> !it.isDurable);
        for (Sample each : List.copyOf(slots.values())) {
            boolean isDurable = each.isDurable;
            ByteBuffer found = ByteBuffer.allocate(each.bytes.capacity());
            WriteVerifier.transfer(fresh, NbdProtocol.CMD_READ, each.offset, found);
            if (isDurable && !found.equals(each.bytes) && slots.containsValue(each)) {
                return false;
            }
        }
        return true;
    }
}
