package dev.lockstep.runtime;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class BackoffTest {
    @Test
    void the_delay_doubles_up_to_the_maximum_until_a_reset() {
        Backoff backoff = new Backoff(Duration.ofSeconds(2), Duration.ofSeconds(30));
        assertEquals(
                List.of(2L, 4L, 8L, 16L, 30L, 30L),
                Stream.generate(backoff::next).limit(6).map(Duration::toSeconds).toList());
        backoff.reset();
        assertEquals(Duration.ofSeconds(2), backoff.next());
    }
}
