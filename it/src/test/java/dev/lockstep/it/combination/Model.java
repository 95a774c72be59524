package dev.lockstep.it.combination;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;

/// What a disk must read as.
final class Model {
    private byte[] data;

    /// The bytes that may have any value, after a discard or a failed write.
    private final BitSet undefined = new BitSet();

    /// What the requests since the last flush have replaced.
    private final List<Version> replaced = new ArrayList<>();

    /// The bytes that a crash may return to an earlier version.
    private final BitSet unflushed = new BitSet();

    @SuppressWarnings("ArrayRecordComponent") // never compared
    private record Version(int offset, byte[] data, BitSet undefined) {
        boolean has(int position, byte value) {
            int index = position - offset;
            return index >= 0 && index < data.length && (data[index] == value || undefined.get(index));
        }
    }

    Model(byte[] data) {
        this.data = data.clone();
    }

    /// Returns the present contents as a durable disk.
    Model copy() {
        return resolvedTo(data);
    }

    /// Returns a durable disk with the versions that have survived a crash.
    Model resolvedTo(byte[] found) {
        Model copy = new Model(found);
        copy.undefined.or(undefined);
        return copy;
    }

    byte[] bytes() {
        return data.clone();
    }

    int size() {
        return data.length;
    }

    void grow(int size) {
        data = Arrays.copyOf(data, size);
    }

    void write(int offset, byte[] bytes, boolean durable) {
        forget(offset, bytes.length);
        System.arraycopy(bytes, 0, data, offset, bytes.length);
        undefined.clear(offset, offset + bytes.length);
        unflushed.set(offset, offset + bytes.length, !durable);
    }

    /// Makes a range undefined.
    void forget(int offset, int length) {
        int end = offset + length;
        replaced.add(new Version(offset, Arrays.copyOfRange(data, offset, end), undefined.get(offset, end)));
        undefined.set(offset, end);
    }

    /// Makes the bytes undefined that a later state of the disk has not changed.
    void forgetUnchanged(Model later) {
        for (int at = 0; at < data.length; at++) {
            int equal = Arrays.mismatch(data, at, data.length, later.data, at, data.length);
            int end = equal < 0 ? data.length : at + equal;
            undefined.set(at, end);
            at = end;
        }
    }

    /// Makes all acknowledged requests durable.
    void flush() {
        replaced.clear();
        unflushed.clear();
    }

    /// Checks a range of a running disk.
    void check(String view, int offset, byte[] actual) {
        compare(view, offset, actual, false);
    }

    /// Checks a whole reopened disk, in which each unflushed byte may have any of its versions.
    void checkStored(String view, byte[] actual) {
        assertEquals(data.length, actual.length, "the size of " + view);
        compare(view, 0, actual, true);
    }

    private void compare(String view, int offset, byte[] actual, boolean reopened) {
        int end = offset + actual.length;
        for (int at = offset; at < end; at = undefined.nextClearBit(at + 1)) {
            int equal = Arrays.mismatch(data, at, end, actual, at - offset, actual.length);
            if (equal < 0) {
                return;
            }
            at += equal;
            byte found = actual[at - offset];
            if (!undefined.get(at) && !(reopened && unflushed.get(at) && hadValue(at, found))) {
                throw new AssertionError(
                        "%s has 0x%02x instead of 0x%02x at offset %d".formatted(view, found, data[at], at));
            }
        }
    }

    private boolean hadValue(int position, byte value) {
        for (Version version : replaced) {
            if (version.has(position, value)) {
                return true;
            }
        }
        return false;
    }
}
