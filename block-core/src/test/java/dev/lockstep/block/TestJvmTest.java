package dev.lockstep.block;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.TimeoutException;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.Test;

class TestJvmTest {
    private final ConditionFactory briefly =
            await().pollInSameThread().pollDelay(Duration.ZERO).atMost(Duration.ofMillis(200));

    @Test
    void an_expired_wait_is_a_time_out() {
        Exception expired = assertThrows(Exception.class, () -> briefly.until(() -> false));
        assertTrue(TestJvm.isTimeout(expired));
        assertTrue(TestJvm.isTimeout(new AssertionError("round 3", expired)));
    }

    @Test
    void wrong_data_is_not_a_time_out_even_if_it_was_awaited() {
        assertFalse(TestJvm.isTimeout(assertThrows(
                Exception.class,
                () -> briefly.untilAsserted(() -> assertArrayEquals(new byte[] {1}, new byte[] {2})))));
        assertFalse(TestJvm.isTimeout(new AssertionError("DATA")));
        assertFalse(TestJvm.isTimeout(new IOException("EIO")));
    }

    @Test
    void a_time_out_does_not_hide_a_failed_check_of_the_tear_down() {
        Exception expired = new TimeoutException();
        expired.addSuppressed(new AssertionError("the disks differ"));
        assertFalse(TestJvm.isTimeout(expired));
    }

    @Test
    void a_test_that_hangs_in_its_clean_up_may_have_failed_before() {
        Exception stack = new Exception();
        stack.setStackTrace(new StackTraceElement[] {new StackTraceElement("Pair", "close", null, 1)});
        assertFalse(TestJvm.isTimeout(new TimeoutException().initCause(stack)));
    }
}
