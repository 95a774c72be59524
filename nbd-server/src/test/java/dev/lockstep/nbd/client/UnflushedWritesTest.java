package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.nbd.client.UnflushedWrites.Unverifiable;
import dev.lockstep.nbd.client.UnflushedWrites.Write;
import java.nio.ByteBuffer;
import java.util.Arrays;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests which losses the checksums of unflushed writes reveal.
class UnflushedWritesTest {
    private final byte[] disk = new byte[3 << 20];
    private UnflushedWrites unflushed = new UnflushedWrites(Unverifiable.LOST);
    private long route;

    @ParameterizedTest
    @ValueSource(ints = {100, 4095, 4096, 1 << 20, (2 << 20) + 99})
    void one_lost_byte_of_a_long_unaligned_write_is_found(int offset) throws BlockException {
        write(100, 2 << 20, 1, false);
        assertTrue(survivesCrash());
        disk[offset] = 0;
        assertFalse(survivesCrash());
        assertTrue(unflushed.areLostSince(route - 1));
        assertFalse(unflushed.areLostSince(route));
    }

    @Test
    void a_flush_covers_only_the_writes_that_were_acknowledged_when_it_began() throws BlockException {
        write(0, 4096, 1, false);
        long covered = unflushed.beginFlush();
        write(4096, 4096, 2, false);
        assertTrue(unflushed.completeFlush(covered, route));
        disk[0] = 9;
        assertTrue(survivesCrash());
        disk[4096] = 0;
        assertFalse(survivesCrash());
    }

    @Test
    void a_write_with_fua_replaces_an_unflushed_one() throws BlockException {
        write(0, 4096, 1, false);
        write(0, 4096, 2, true);
        assertTrue(survivesCrash());
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1, 2})
    void a_range_with_a_write_in_flight_must_have_the_acknowledged_or_the_new_content(int found) throws BlockException {
        write(0, 4096, 1, false);
        int[] _ = unflushed.begin(new Write(0, 4096, filled(4096, 2), false));
        Arrays.fill(disk, 0, 4096, (byte) found);
        assertEquals(found != 0, survivesCrash());
    }

    @Test
    void a_reply_that_is_recorded_after_a_crash_does_not_count() throws BlockException {
        Write write = new Write(0, 4096, filled(4096, 1), false);
        int[] checksums = unflushed.begin(write);
        long covered = unflushed.beginFlush();
        assertTrue(survivesCrash());
        assertFalse(unflushed.complete(write, checksums, route - 1));
        assertFalse(unflushed.completeFlush(covered, route - 1));
    }

    @ParameterizedTest
    @EnumSource
    void partly_overwritten_blocks_and_too_many_writes_are_unverifiable_until_a_flush(Unverifiable assumption)
            throws BlockException {
        unflushed = new UnflushedWrites(assumption);
        write(0, 4096, 1, false);
        write(512, 512, 2, false);
        assertEquals(assumption == Unverifiable.PRESENT, survivesCrash());

        Write huge = new Write(0, 1L << 40, null, false);
        assertTrue(unflushed.complete(huge, unflushed.begin(huge), route));
        assertEquals(assumption == Unverifiable.PRESENT, survivesCrash());

        assertTrue(unflushed.complete(huge, unflushed.begin(huge), route));
        long covered = unflushed.beginFlush();
        write(0, 4096, 3, false);
        assertTrue(unflushed.completeFlush(covered, route));
        assertTrue(survivesCrash());
        disk[0] = 0;
        assertFalse(survivesCrash());
    }

    private void write(int offset, int length, int value, boolean durable) {
        Write write = new Write(offset, length, filled(length, value), durable);
        int[] checksums = unflushed.begin(write);
        Arrays.fill(disk, offset, offset + length, (byte) value);
        assertTrue(unflushed.complete(write, checksums, route));
    }

    private static ByteBuffer filled(int length, int value) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    private boolean survivesCrash() throws BlockException {
        unflushed.suspect(++route);
        return unflushed.verify((offset, target) -> target.put(disk, (int) offset, target.remaining()), route);
    }
}
