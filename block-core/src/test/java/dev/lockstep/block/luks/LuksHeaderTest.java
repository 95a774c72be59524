package dev.lockstep.block.luks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Random;
import org.junit.jupiter.api.Test;

class LuksHeaderTest {
    private static final int FIRST_SLOT_ROUNDS = 212;
    private static final long VOLUME_BYTES = LuksVolume.OVERHEAD_BYTES + 512;

    private static ByteBuffer header() throws BlockException {
        Gate file = new Gate(new MemoryDevice(VOLUME_BYTES));
        ByteBuffer password = ByteBuffer.wrap(new byte[] {7});
        return LuksVolume.create(file, 0, new LuksLock(password, Duration.ofMillis(1)))
                .header()
                .encode();
    }

    @Test
    void a_header_round_trips() throws BlockException {
        ByteBuffer bytes = header();
        LuksHeader read = LuksHeader.parse(bytes.duplicate(), VOLUME_BYTES, "disk");
        assertEquals(bytes, read.encode());
    }

    @Slow
    @Test
    void a_wrong_password_is_refused() throws BlockException {
        Gate file = new Gate(new MemoryDevice(VOLUME_BYTES));
        ByteBuffer password = ByteBuffer.wrap(new byte[] {7});
        LuksVolume _ = LuksVolume.create(file, 0, new LuksLock(password, Duration.ofMillis(1)));
        BlockException refused = assertThrows(BlockException.class, () -> LuksVolume.unlock(file, 0, new byte[] {8}));
        assertEquals(Kind.DENIED, refused.kind());
    }

    @Test
    void an_unsupported_header_value_is_named_in_the_error() throws BlockException {
        ByteBuffer bytes = header();
        bytes.put(40, "ctr-plain64\0".getBytes(StandardCharsets.US_ASCII));
        BlockException refused =
                assertThrows(BlockException.class, () -> LuksHeader.parse(bytes, VOLUME_BYTES, "disk"));
        assertTrue(refused.getMessage().contains("ctr-plain64"), refused.getMessage());
    }

    @Test
    void a_header_that_would_keep_all_cores_busy_for_hours_is_refused() throws BlockException {
        ByteBuffer bytes = header();
        bytes.putInt(FIRST_SLOT_ROUNDS, -1);
        BlockException refused =
                assertThrows(BlockException.class, () -> LuksHeader.parse(bytes, VOLUME_BYTES, "disk"));
        assertTrue(refused.getMessage().contains("4294967295"), refused.getMessage());
    }

    /// An accepted header must not cause reads outside the volume.
    @Slow
    @Test
    void a_damaged_header_is_refused_or_harmless() throws BlockException {
        long seed = Seeds.next("LuksHeaderTest");
        Random random = new Random(seed);
        byte[] valid = new byte[LuksHeader.BYTES];
        header().get(valid);
        for (int round = 0; round < 50_000; round++) {
            byte[] bytes = valid.clone();
            for (int flips = random.nextInt(4); flips >= 0; flips--) {
                int at = random.nextInt(4) == 0 ? random.nextInt(592) : 104 + random.nextInt(8);
                bytes[random.nextBoolean() ? at : 208 + random.nextInt(384)] = (byte) random.nextInt();
            }
            int length = random.nextInt(20) == 0 ? random.nextInt(592) : bytes.length;
            try {
                LuksHeader header = LuksHeader.parse(ByteBuffer.wrap(bytes, 0, length), VOLUME_BYTES, "disk");
                long payload = header.payloadBytes();
                assertTrue(payload > 0 && payload <= VOLUME_BYTES, () -> "seed " + seed);
                for (LuksHeader.Slot slot : header.slots()) {
                    long end = slot.offset() + (long) slot.stripes() * header.keyBytes();
                    assertTrue(!slot.active() || (slot.offset() > 0 && end <= payload), () -> "seed " + seed);
                }
            } catch (BlockException _) {
                // A clean error is the expected result for a damaged header.
            }
        }
    }

    @Test
    void a_volume_is_not_created_with_an_empty_password() {
        Gate file = new Gate(new MemoryDevice(VOLUME_BYTES));
        LuksLock empty = new LuksLock(ByteBuffer.allocate(0), Duration.ofMillis(1));
        assertEquals(
                Kind.INVALID,
                assertThrows(BlockException.class, () -> LuksVolume.create(file, 0, empty))
                        .kind());
    }
}
