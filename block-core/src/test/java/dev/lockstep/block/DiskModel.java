package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.fail;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/// Reference model of a disk, backed by a byte array.
///
/// It also tracks the values that each byte may have after a crash: the last flushed value, or any value
/// written since.
public final class DiskModel {
    private final byte[] now;
    private final byte[] durable;

    /// For each byte, the number of `sinceFlush` entries that a FUA write has superseded.
    private final int[] superseded;

    private final List<Change> sinceFlush = new ArrayList<>();

    private record Change(int offset, ByteBuffer bytes) {}

    /// Creates a model whose initial `contents` are durable.
    public DiskModel(byte[] contents) {
        now = contents.clone();
        durable = contents.clone();
        superseded = new int[contents.length];
    }

    /// Returns the current contents of a range.
    public byte[] bytes(int offset, int length) {
        return Arrays.copyOfRange(now, offset, offset + length);
    }

    /// Records a completed write.
    public void write(int offset, byte[] bytes, boolean fua) {
        System.arraycopy(bytes, 0, now, offset, bytes.length);
        sinceFlush.add(new Change(offset, ByteBuffer.wrap(bytes.clone())));
        if (fua) {
            System.arraycopy(bytes, 0, durable, offset, bytes.length);
            Arrays.fill(superseded, offset, offset + bytes.length, sinceFlush.size());
        }
    }

    /// Records a completed flush.
    public void flush() {
        System.arraycopy(now, 0, durable, 0, now.length);
        sinceFlush.clear();
        Arrays.fill(superseded, 0);
    }

    /// Asserts that `found` matches the current contents.
    public void check(String what, int offset, byte[] found) {
        int at = Arrays.mismatch(found, 0, found.length, now, offset, offset + found.length);
        if (at >= 0) {
            fail("%s [0x%x, +%d): byte 0x%x is %d, not %d"
                    .formatted(what, offset, found.length, offset + at, found[at], now[offset + at]));
        }
    }

    /// Asserts that every byte is unchanged or zero, then adopts `found` as the current contents.
    public void adoptDiscarded(int offset, byte[] found) {
        for (int at = 0; at < found.length; at++) {
            if (found[at] != 0 && found[at] != now[offset + at]) {
                fail("after a discard byte 0x%x is %d, neither 0 nor %d"
                        .formatted(offset + at, found[at], now[offset + at]));
            }
        }
        write(offset, new byte[found.length], false);
        System.arraycopy(found, 0, now, offset, found.length);
    }

    /// Asserts that every byte has a valid post-crash value, then adopts `found` as the durable contents.
    public void adoptCrashed(byte[] found) {
        for (int at = 0; at < found.length; at++) {
            if (found[at] != durable[at] && !writtenSince(at, found[at])) {
                fail("after a crash byte 0x%x is %d: neither flushed (%d) nor written since"
                        .formatted(at, found[at], durable[at]));
            }
        }
        System.arraycopy(found, 0, now, 0, found.length);
        flush();
    }

    private boolean writtenSince(int at, byte value) {
        for (int index = superseded[at]; index < sinceFlush.size(); index++) {
            Change change = sinceFlush.get(index);
            int within = at - change.offset();
            if (within >= 0 && within < change.bytes().limit() && change.bytes().get(within) == value) {
                return true;
            }
        }
        return false;
    }

    /// Reads a range of a device into an array.
    public static byte[] read(BlockDevice device, long offset, int length) throws BlockException {
        ByteBuffer target = ByteBuffer.allocate(length);
        device.read(offset, target);
        if (target.hasRemaining()) {
            fail("a read left %d bytes of its buffer".formatted(target.remaining()));
        }
        return target.array();
    }
}
