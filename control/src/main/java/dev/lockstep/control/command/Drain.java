package dev.lockstep.control.command;

import java.time.Duration;

/// The time limit for draining nodes.
@SuppressWarnings("InvalidBlockTag")
public final class Drain {
    /// How long a command waits for requests in flight before it fails without changing anything.
    public static final Duration TIMEOUT = Duration.ofSeconds(10);

    private Drain() {}
}
