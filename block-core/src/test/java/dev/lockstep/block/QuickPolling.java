package dev.lockstep.block;

import java.time.Duration;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/// Makes Awaitility poll every 5 ms instead of every 100 ms, because most awaited conditions take milliseconds.
/// JUnit registers this extension automatically.
public final class QuickPolling implements BeforeAllCallback {
    @Override
    public void beforeAll(ExtensionContext context) {
        Awaitility.setDefaultPollInterval(Duration.ofMillis(5));
        // The timeout only detects a hang, so it leaves room for a busy machine.
        Awaitility.setDefaultTimeout(Duration.ofMinutes(1));
    }
}
