package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockException.Kind;
import java.time.Duration;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/// The failed requests that a supervised volume repeats instead of reporting them, because QEMU would pass the error
/// on to its guest. Thread-safe; no method blocks.
public final class FailureHold {
    /// The pause before a held request is sent again.
    public static final Duration RETRY_INTERVAL = Duration.ofSeconds(1);

    /// Which failures are held. An invalid request, and a write of a fenced host, always fail.
    public enum Scope {
        NONE,
        ALL_BUT_NO_SPACE,
        ALL
    }

    /// The last failure of each held request.
    private final Map<Object, Kind> held = new ConcurrentHashMap<>();

    private volatile Scope scope = Scope.NONE;

    public void setScope(Scope next) {
        scope = next;
    }

    /// Returns whether a failed request is to be repeated. If so, it counts as held until [#release].
    public boolean hold(Object request, Kind failure) {
        boolean holds = switch (failure) {
            case IO, CORRUPT, TIMEOUT, GONE, NO_MEMORY -> scope != Scope.NONE;
            case NO_SPACE -> scope == Scope.ALL;
            case READ_ONLY, DENIED, OUT_OF_RANGE, INVALID, UNSUPPORTED -> false;
        };
        if (holds) {
            held.put(request, failure);
        }
        return holds;
    }

    /// Records the end of a request.
    public void release(Object request) {
        held.remove(request);
    }

    /// Returns why requests are held; empty if none is.
    public Optional<Kind> failure() {
        return held.values().stream().min(Comparator.naturalOrder());
    }
}
