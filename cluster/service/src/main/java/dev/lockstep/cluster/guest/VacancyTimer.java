package dev.lockstep.cluster.guest;

import java.time.Duration;
import java.util.Optional;

/// Measures how long one host has observed the same [GuestRules#vacancy] of a guest. One thread uses it.
public final class VacancyTimer {
    private record Observed(GuestRules.Vacancy vacancy, String host) {}

    private Optional<Observed> observed = Optional.empty();
    private long sinceNanos;

    public Duration observe(Guest guest, GuestRules.Hosts hosts, GuestContext context, long nowNanos) {
        Optional<Observed> now = GuestRules.vacancy(guest, hosts, context).map(it -> new Observed(it, guest.host()));
        if (now.isEmpty() || !now.equals(observed)) {
            observed = now;
            sinceNanos = nowNanos;
        }
        return Duration.ofNanos(nowNanos - sinceNanos);
    }

    /// Begins again, because the catalog was unreachable and the other hosts may need as long to return to it.
    public void reset() {
        observed = Optional.empty();
    }
}
