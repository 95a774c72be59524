package dev.lockstep.colo.arbiter;

import dev.lockstep.block.file.IoPool;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.SequencedSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Finds a member of etcd that serves, while a request waits for another one. Thread-safe.
///
/// A member that is cut off from this host or from its leader returns no error, and its time-out is longer than a
/// primary's head start. All members therefore receive a probe, which is a linearizable read. The request itself is at
/// one member at a time, and stays there if that member serves its probe, so a slow etcd receives no write twice.
final class MemberProbes {
    /// How long a request waits before the members are probed; also the shortest pause between two probes of a member.
    static final Duration DELAY = Duration.ofMillis(150);

    /// The interval at which a request checks the probes after that.
    static final Duration CHECK_INTERVAL = Duration.ofMillis(25);

    /// The member that has the request may take this long for its probe, plus twice the latency of another member.
    /// Probes begin at different times, so the order of their ends does not show which member is faster.
    private static final Duration TOLERANCE = Duration.ofMillis(100);

    interface Probe {
        /// Returns whether a member serves a linearizable read. It blocks.
        boolean serves(Address member);
    }

    /// The probes of one member, of which one at a time is in flight. The times are those of [System#nanoTime].
    private static final class Results {
        final AtomicBoolean inFlight = new AtomicBoolean();
        volatile long endedNanos = System.nanoTime() - DELAY.toNanos();
        volatile @Nullable Long servedNanos;

        /// How long the last probe that was served has taken.
        volatile long latencyNanos;
    }

    private final Map<Address, Results> members = new ConcurrentHashMap<>();
    private final Probe probe;
    private final Consumer<Address> prefer;

    /// @param prefer receives the member to which a request moves
    MemberProbes(Probe probe, Consumer<Address> prefer) {
        this.probe = probe;
        this.prefer = prefer;
    }

    /// The wait of one request for one member. One thread uses it.
    final class Attempt implements EtcdSession.SlowCheck {
        private final Address member;
        private final SequencedSet<Address> untried;
        private final long beganNanos = System.nanoTime();

        /// When the first check ran, since when the member has had a probe; null before that.
        private @Nullable Long probedNanos;

        /// @param untried the members that the request can move to; the chosen one is put first
        Attempt(Address member, SequencedSet<Address> untried) {
            this.member = member;
            this.untried = untried;
        }

        @Override
        public void run() throws IOException {
            if (untried.isEmpty() || hasServed(member)) {
                return;
            }
            start(member);
            // A member whose last probe has waited for an election serves the next one at once.
            untried.forEach(MemberProbes.this::start);
            if (probedNanos == null) {
                probedNanos = System.nanoTime();
            }
            long excessNanos = System.nanoTime() - probedNanos - TOLERANCE.toNanos();
            Optional<Address> other = untried.stream()
                    .filter(it -> hasServed(it) && 2 * results(it).latencyNanos <= excessNanos)
                    .findFirst();
            if (other.isPresent()) {
                untried.addFirst(other.get());
                prefer.accept(other.get());
                throw new IOException("no response, although another member serves");
            }
        }

        private boolean hasServed(Address address) {
            Long served = results(address).servedNanos;
            return served != null && served - beganNanos > 0;
        }
    }

    private Results results(Address member) {
        return members.computeIfAbsent(member, _ -> new Results());
    }

    private void start(Address member) {
        Results results = results(member);
        if (System.nanoTime() - results.endedNanos < DELAY.toNanos() || !results.inFlight.compareAndSet(false, true)) {
            return;
        }
        // A virtual thread would queue behind the work of all volumes.
        IoPool.start(() -> {
            try {
                long beganNanos = System.nanoTime();
                if (probe.serves(member)) {
                    results.latencyNanos = System.nanoTime() - beganNanos;
                    results.servedNanos = System.nanoTime();
                }
            } finally {
                results.endedNanos = System.nanoTime();
                results.inFlight.set(false);
            }
        });
    }
}
