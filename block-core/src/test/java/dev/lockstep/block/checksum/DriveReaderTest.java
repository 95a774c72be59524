package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/// Tests a drive that takes 2 s to fail each read of block 3, which the readahead of every cached read includes.
class DriveReaderTest {
    private static final int BAD = 3 * BLOCK_BYTES;

    private long nanos;
    private int failures;
    private boolean isCured;
    private boolean isCached;
    private Runnable duringFailure = () -> {};

    private final DriveReader reader = new DriveReader(() -> false, () -> nanos);
    private final BlockDevice drive = new FilterDevice(new MemoryDevice(1 << 20)) {
        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (!isCured && (PageCache.isBypassed() ? offset <= BAD && BAD < offset + target.remaining() : !isCached)) {
                failures++;
                nanos += TimeUnit.SECONDS.toNanos(2);
                duringFailure.run();
                throw new BlockException(BlockException.Kind.IO, "Input/output error");
            }
            child.read(offset, target);
        }
    };

    private String unreadable(int blocks) throws BlockException {
        return reader.read(drive, 0, ByteBuffer.allocate(blocks * BLOCK_BYTES)).toString();
    }

    @Test
    void a_slow_sector_is_not_read_again_until_a_pause_has_passed() throws BlockException {
        assertEquals("{3}", unreadable(8));
        assertTrue(reader.pollSlowFailure());
        assertEquals("{3}", unreadable(8));
        assertEquals("{}", unreadable(3));
        assertEquals(2, failures);
        assertFalse(reader.pollSlowFailure());

        nanos += TimeUnit.SECONDS.toNanos(200);
        assertEquals("{3}", unreadable(8));
        assertEquals(3, failures);
        isCured = true;
        nanos += TimeUnit.SECONDS.toNanos(200);
        assertEquals("{}", unreadable(8));
    }

    @Test
    void a_write_ends_the_pause_even_if_it_overtakes_the_failing_read() throws BlockException {
        assertEquals("{3}", unreadable(8));
        reader.forget(3, 4);
        duringFailure = () -> reader.forget(3, 4);
        assertEquals("{3}", unreadable(8));
        isCured = true;
        assertEquals("{}", unreadable(8));
    }

    @Test
    void a_sector_that_was_bad_before_a_restart_stalls_one_read() throws BlockException {
        reader.suspect(3);
        duringFailure = () -> assertTrue(reader.hasStalledRead());
        assertEquals("{3}", unreadable(8));
        assertEquals(1, failures);
        assertFalse(reader.hasStalledRead());
    }

    @Test
    void the_page_cache_still_supplies_a_sector_that_a_scrub_has_found() throws BlockException {
        isCached = true;
        PageCache.bypassing(() -> assertEquals("{3}", unreadable(8)));
        assertEquals("{}", unreadable(8));
        isCached = false;
        assertEquals("{3}", unreadable(8));
        assertEquals("{3}", unreadable(8));
        assertEquals(3, failures);
    }
}
