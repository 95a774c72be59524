package dev.lockstep.block.journal;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;

/// Drives a [SnapshotDevice] with random requests, and remembers what each snapshot must hold.
final class SnapshotHistory {
    static final int CLUSTER = SavedRun.CLUSTER_BYTES;

    /// Small enough that a few writes fill a segment.
    static final long SEGMENT_BYTES = 12 * CLUSTER;

    final Map<String, byte[]> expected = new LinkedHashMap<>();
    final BlockDevice image;
    final Random random;
    SnapshotDevice device;

    private final SegmentDirectory directory;
    private final SpaceGuard space;

    SnapshotHistory(SegmentDirectory directory, BlockDevice image, SpaceGuard space, Random random)
            throws BlockException {
        this.directory = directory;
        this.image = image;
        this.space = space;
        this.random = random;
        device = open(directory, image, space);
    }

    /// Opens a device that merges on the caller's thread.
    static SnapshotDevice open(SegmentDirectory directory, BlockDevice image, SpaceGuard space) throws BlockException {
        return new SnapshotDevice(directory, 0, image, space, () -> {}, SEGMENT_BYTES, Runnable::run);
    }

    void restart() throws BlockException {
        device.close();
        device = open(directory, image, space);
    }

    /// Writes, zeroes or discards a range of any alignment.
    void change() throws BlockException {
        int offset = random.nextInt((int) image.size());
        int length = 1 + random.nextInt(Math.min((int) image.size() - offset, 5 * CLUSTER));
        switch (random.nextInt(6)) {
            case 0 -> device.zero(offset, length, WriteFlag.UNMAP);
            case 1 -> device.discard(offset, length);
            default -> write(offset, length);
        }
    }

    void change(int count) throws BlockException {
        for (int done = 0; done < count; done++) {
            change();
        }
    }

    void write(long offset, int length) throws BlockException {
        byte[] data = new byte[length];
        random.nextBytes(data);
        if (!device.writeNow(offset, ByteBuffer.wrap(data))) {
            device.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
        }
    }

    void take(String id) throws BlockException {
        device.prepare(id);
        cut(id);
        device.makeDurable(id);
    }

    void cut(String id) throws BlockException {
        assertEquals(true, device.cut(id));
        expected.put(id, read(image));
    }

    void delete(String id) throws BlockException {
        device.delete(id);
        expected.remove(id);
    }

    String any() {
        return List.copyOf(expected.keySet()).get(random.nextInt(expected.size()));
    }

    static byte[] read(BlockDevice disk) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate((int) disk.size());
        disk.read(0, bytes);
        return bytes.array();
    }

    /// Checks the list, and the contents, extents and changes of every snapshot.
    void check() throws Exception {
        assertEquals(
                expected.keySet().stream().sorted().toList(),
                device.list().stream()
                        .filter(it -> !it.damaged())
                        .map(Snapshot::id)
                        .sorted()
                        .toList());
        for (var snapshot : expected.entrySet()) {
            check(device, snapshot.getKey(), snapshot.getValue());
            String other = random.nextBoolean() ? null : any();
            byte[] wanted = other == null ? read(image) : Objects.requireNonNull(expected.get(other));
            byte[] patched = Arrays.copyOf(snapshot.getValue(), wanted.length);
            List<Extent> ranges = device.changes(snapshot.getKey(), other, 0);
            while (!ranges.isEmpty()) {
                for (Extent range : ranges) {
                    int from = (int) Math.min(wanted.length, range.offset());
                    System.arraycopy(wanted, from, patched, from, (int) Math.min(wanted.length, range.end()) - from);
                }
                ranges = device.changes(
                        snapshot.getKey(), other, ranges.getLast().end());
            }
            assertArrayEquals(wanted, patched, "changes from %s to %s".formatted(snapshot.getKey(), other));
        }
    }

    static void check(SnapshotDevice device, String id, byte[] wanted) throws Exception {
        try (BlockDevice view = device.view(id)) {
            assertArrayEquals(wanted, read(view), id);
            for (long at = 0; at < view.size(); ) {
                for (Extent extent : view.extents(at, view.size() - at)) {
                    assertEquals(at, extent.offset());
                    at = extent.end();
                    if (extent.kind() != Extent.Kind.DATA) {
                        assertArrayEquals(
                                new byte[(int) extent.length()],
                                Arrays.copyOfRange(wanted, (int) extent.offset(), (int) at));
                    }
                }
            }
        }
    }
}
