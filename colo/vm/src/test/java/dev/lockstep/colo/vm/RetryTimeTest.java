package dev.lockstep.colo.vm;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Nonce;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class RetryTimeTest {
    private static final Duration LEAST = Duration.ofSeconds(10);
    private static final Optional<Nonce> SESSION = Optional.of(new Nonce(1, 1));
    private static final Optional<Nonce> LATER_SESSION = Optional.of(new Nonce(2, 2));

    @Test
    void the_delay_doubles_in_any_session_until_a_protection_has_lasted() {
        List<Long> seconds = new ArrayList<>();
        RetryTime retryTime = RetryTime.none(0);
        for (int failure = 0; failure < 8; failure++) {
            retryTime = retryTime.fixed(0, LEAST, SESSION).doubled(0, LEAST, Duration.ofMinutes(1));
            seconds.add(retryTime.remaining(0, LATER_SESSION).toSeconds());
        }
        assertEquals(List.of(10L, 20L, 40L, 80L, 160L, 320L, 600L, 600L), seconds);
        assertEquals(LEAST, retryTime.doubled(0, LEAST, RetryTime.MAX).remaining(0, SESSION));
    }

    @Test
    void a_fixed_delay_ends_with_its_time_or_its_session() {
        RetryTime retryTime = RetryTime.none(0).fixed(0, LEAST, SESSION);
        assertEquals(LEAST.minusNanos(1), retryTime.remaining(1, SESSION));
        assertEquals(Duration.ZERO, retryTime.remaining(LEAST.toNanos() + 1, SESSION));
        assertEquals(Duration.ZERO, retryTime.remaining(1, LATER_SESSION));
    }
}
