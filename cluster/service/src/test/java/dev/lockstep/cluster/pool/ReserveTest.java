package dev.lockstep.cluster.pool;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.journal.SpaceGuard;
import java.util.OptionalLong;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

/// What replicas can take of a reserve of 16 MiB.
class ReserveTest {
    private static final long MIB = 1 << 20;
    private static final long SMALL = 64 << 10;

    private final AtomicLong freeBytes = new AtomicLong(16 * MIB);

    private Pool.Space space() {
        return new Pool.Space(256 * MIB, freeBytes.get());
    }

    private SpaceGuard replica(Reserve.Purpose purpose) {
        return new Reserve(this::space, () -> purpose).guardSnapshots(this::space, () -> true);
    }

    /// Writes until a request is rejected, and returns how much was accepted.
    private long fill(SpaceGuard guard, long requestBytes) {
        long before = freeBytes.get();
        assertThrows(BlockException.class, () -> {
            do {
                guard.admit(requestBytes);
            } while (freeBytes.addAndGet(-requestBytes) > 0);
        });
        return before - freeBytes.get();
    }

    @Test
    void each_replica_has_an_allowance_until_a_third_is_left() {
        SpaceGuard first = replica(Reserve.Purpose.CLIENTS);
        assertEquals(MIB, fill(first, 4 * SMALL));
        assertEquals(MIB, fill(first, SMALL));
        assertEquals(2 * MIB, fill(replica(Reserve.Purpose.CLIENTS), SMALL));
        assertEquals(0, fill(replica(Reserve.Purpose.COPY), SMALL));
        freeBytes.set(16 * MIB / 3 + SMALL);
        assertEquals(SMALL, fill(replica(Reserve.Purpose.CLIENTS), SMALL));
    }

    @Test
    void each_grant_leaves_space_for_another() {
        Reserve reserve = new Reserve(this::space, () -> Reserve.Purpose.CLIENTS);
        SpaceGuard guard = reserve.guardSnapshots(this::space, () -> true);
        assertEquals(2 * MIB, fill(guard, SMALL));
        for (long expected = 6 * MIB; expected > MIB; expected /= 2) {
            assertEquals(OptionalLong.of(expected), reserve.grant());
            assertEquals(expected, fill(guard, SMALL));
        }
        freeBytes.set(MIB);
        assertEquals(OptionalLong.of(0), reserve.grant());
    }
}
