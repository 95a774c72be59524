package dev.lockstep.block;

import java.time.Duration;
import org.awaitility.Awaitility;
import org.awaitility.pollinterval.FixedPollInterval;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/// Makes Awaitility poll after 5 ms instead of 100 ms, because most awaited conditions take milliseconds. The interval
/// then grows by a tenth of the time waited, so that a long wait leaves the processors to the servers under test.
/// JUnit registers this extension automatically.
public final class QuickPolling implements BeforeAllCallback {
    private static final Duration FIRST = Duration.ofMillis(5);
    private static final Duration LONGEST = Duration.ofMillis(100);

    @Override
    public void beforeAll(ExtensionContext context) {
        // Awaitility delays the first poll only for a fixed interval.
        Awaitility.setDefaultPollInterval(new FixedPollInterval(FIRST) {
            @Override
            public Duration next(int pollCount, Duration previous) {
                Duration grown = pollCount == 1 ? FIRST : previous.plus(previous.dividedBy(10));
                return grown.compareTo(LONGEST) < 0 ? grown : LONGEST;
            }
        });
        // The timeout only detects a hang, so it leaves room for a busy machine.
        Awaitility.setDefaultTimeout(Duration.ofMinutes(1));
    }
}
