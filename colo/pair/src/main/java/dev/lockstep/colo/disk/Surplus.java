package dev.lockstep.colo.disk;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.Semaphore;
import java.util.stream.Collectors;

/// The parts of a node's images that lie beyond the ends of their disks, as on a larger drive. They may hold a drive's
/// former data, so a disk gains them only after they have been zeroed. Thread-safe.
public final class Surplus {
    /// A slow drive zeroes this much within a second.
    private static final long STEP_BYTES = 64 << 20;

    private final PairNodes nodes;

    /// Keeps a step of zeroing apart from a resize, after which clients write to its range. Guards [#zeroedEnds].
    private final Semaphore busy = new Semaphore(1, true);

    /// The offset up to which the surplus of each disk has been zeroed, by the disk's name.
    private final Map<String, Long> zeroedEnds = new HashMap<>();

    public Surplus(PairNodes nodes) {
        this.nodes = nodes;
    }

    /// Returns the sizes to store, by the disk's name. A disk that fills a file has none, and so follows
    /// `lockstep img resize`.
    public Map<String, Long> sizes() {
        return nodes.parts().stream()
                .filter(part -> part.isDevice() || part.edge().size() < part.capacity())
                .collect(Collectors.toMap(
                        part -> part.disk().name(), part -> part.edge().size()));
    }

    /// Limits the disks to their stored sizes, before anything uses them.
    ///
    /// @param bitmapBytes a single disk's size in its write-intent bitmap, for a device without a stored size
    public void restore(Map<String, Long> stored, OptionalLong bitmapBytes) throws IOException {
        for (PairNodes.Part part : nodes.parts()) {
            String name = part.disk().name();
            long bytes = part.isDevice() && name.isEmpty() ? bitmapBytes.orElse(Long.MAX_VALUE) : Long.MAX_VALUE;
            // A single disk gets a name when a second one is added.
            bytes = stored.getOrDefault(name, part.offset() == 0 ? stored.getOrDefault("", bytes) : bytes);
            if (bytes < part.edge().size()) {
                nodes.resize(name, bytes);
            }
        }
    }

    /// Durably zeroes a further piece of the surplus that a disk gains with a size, and returns whether all of it is
    /// zeroed. The disk may be in use.
    public boolean zeroStep(String disk, long bytes) throws IOException {
        busy.acquireUninterruptibly();
        try (Closeable _ = busy::release) {
            PairNodes.Part part = nodes.part(disk);
            long from = Math.max(
                    part.edge().remeasure(), zeroedEnds.getOrDefault(part.disk().name(), 0L));
            long length = Math.min(STEP_BYTES, Math.min(bytes, part.capacity()) - from);
            if (length > 0) {
                Gate image = new Gate(part.edge().device());
                image.zero(from, length, WriteFlag.UNMAP);
                image.flush();
                zeroedEnds.put(part.disk().name(), from + length);
            }
            return length < STEP_BYTES;
        }
    }

    /// Gives a disk another size. A range that it gains reads as zeroes. The pair is not served.
    public void resize(String disk, long bytes) throws IOException {
        while (!zeroStep(disk, bytes)) {
            // Usually the steps have run before the clients were held.
        }
        busy.acquireUninterruptibly();
        try (Closeable _ = busy::release) {
            zeroedEnds.remove(nodes.part(disk).disk().name());
            nodes.resize(disk, bytes);
        }
    }
}
