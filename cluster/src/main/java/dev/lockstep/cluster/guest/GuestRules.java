package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Comparator;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;

/// Decides what one host does next for one guest, without I/O, clocks or threads.
///
/// A guest that needs another host is a [Vacancy]. All hosts compute the same order of candidates, and each
/// waits longer than the one before it. A candidate without a working libvirt therefore only delays the next
/// one.
final class GuestRules {
    /// The delay between two candidates.
    static final Duration CANDIDATE_STEP = Duration.ofSeconds(2);

    /// The additional delay of a candidate that lacks free memory, or that has failed with this guest.
    static final Duration LAST_RESORT = Duration.ofSeconds(30);

    /// How long a host that could not start a guest keeps it, to try again.
    static final Duration RETRY_IN_PLACE = Duration.ofSeconds(5);

    private GuestRules() {}

    /// The hosts as one of them sees them.
    ///
    /// @param up the hosts whose service is running
    record Hosts(String self, Set<String> up, Set<String> drained) {
        boolean takesGuests(String host) {
            return up.contains(host) && !drained.contains(host);
        }
    }

    /// Why a guest needs another host.
    enum Vacancy {
        HOST_LOST,
        /// Its host is drained or cannot start it.
        NOT_STARTED,
        MIGRATION
    }

    /// What a host does. The record must have been read before the instance was observed.
    sealed interface Action {}

    /// Replaces the record, unless it has changed.
    record Store(Guest next) implements Action {}

    /// A command for the host's libvirt.
    enum Command implements Action {
        /// Starts the domain. The result is stored with [Guest#running] or [Guest#startFailed].
        START("starting"),
        SHUT_DOWN("shutting down"),
        DESTROY("powering off"),
        /// Migrates the domain, and leaves it paused. The result is stored with [Guest#migrated] or
        /// [Guest#migrationAborted].
        MIGRATE("migrating to another host"),
        /// Success is stored with [Guest#running].
        RESUME("resuming after its migration"),
        /// Destroys and undefines the domain. Success is stored with [Guest#discardedOn].
        DISCARD("discarding this host's instance, because the guest belongs to another host");

        final String description;

        Command(String description) {
            this.description = description;
        }
    }

    /// Returns the next action; empty if there is nothing to do.
    ///
    /// @param vacant how long this host has observed the guest's [#vacancy]
    /// @param freeBytes the memory that is available on this host
    static Optional<Action> decide(Guest guest, Hosts hosts, Instance instance, Duration vacant, long freeBytes) {
        if (guest.request() == Request.REMOVED) {
            return Optional.empty();
        }
        String self = hosts.self();
        if (guest.host().equals(self)) {
            return manage(guest, hosts, instance);
        }
        Optional<Vacancy> due =
                vacancy(guest, hosts).filter(it -> vacant.compareTo(delay(it, guest, hosts, freeBytes)) >= 0);
        if (guest.writers().contains(self)) {
            return due.map(_ -> new Store(guest.migrationAborted("the source host was lost")));
        }
        if (instance.isActive() || guest.deposed().contains(self)) {
            return Optional.of(Command.DISCARD);
        }
        return due.filter(it -> isCandidate(self, it, guest, hosts))
                .map(it -> new Store(it == Vacancy.MIGRATION ? guest.migratingTo(self) : guest.startingOn(self)));
    }

    /// Decides for the guest's own host.
    private static Optional<Action> manage(Guest guest, Hosts hosts, Instance instance) {
        boolean wanted = guest.request() == Request.RUNNING;
        return switch (guest.phase()) {
            // An operator has run `virsh start`.
            case OFF -> when(instance.isActive(), new Store(guest.running()));
            case STARTING -> {
                if (instance.isActive() || !wanted) {
                    yield store(instance.isActive() ? guest.running() : guest.stopped());
                }
                yield when(guest.isFenced() && !hosts.drained().contains(guest.host()), Command.START);
            }
            case RUNNING -> {
                if (instance.isActive()) {
                    yield when(!wanted, guest.request() == Request.STOPPED ? Command.SHUT_DOWN : Command.DESTROY);
                }
                yield store(
                        wanted && instance != Instance.SHUT_DOWN ? guest.startingOn(guest.host()) : guest.stopped());
            }
            case MIGRATING -> {
                if (instance == Instance.MIGRATED) {
                    yield store(guest.migrated());
                }
                if (!instance.isActive() || !wanted) {
                    yield store(guest.migrationAborted("the guest has stopped"));
                }
                yield hosts.up().contains(guest.destination())
                        ? when(guest.isFenced(), Command.MIGRATE)
                        : store(guest.migrationAborted("that host was lost"));
            }
            case RESUMING -> {
                if (instance == Instance.PAUSED) {
                    yield Optional.of(Command.RESUME);
                }
                yield store(instance.isActive() ? guest.running() : guest.startingOn(guest.host()));
            }
        };
    }

    /// Returns why the guest needs another host; empty if it needs none.
    static Optional<Vacancy> vacancy(Guest guest, Hosts hosts) {
        if (guest.phase() == Phase.OFF || guest.request() == Request.REMOVED) {
            return Optional.empty();
        }
        if (!hosts.up().contains(guest.host())) {
            // This also fences a guest that should stop, whose host cannot report that it has.
            return Optional.of(Vacancy.HOST_LOST);
        }
        if (guest.request() != Request.RUNNING) {
            return Optional.empty();
        }
        boolean drained = hosts.drained().contains(guest.host());
        return switch (guest.phase()) {
            case STARTING -> when(drained || guest.failed().contains(guest.host()), Vacancy.NOT_STARTED);
            case RUNNING -> when(drained || !guest.destination().isEmpty(), Vacancy.MIGRATION);
            default -> Optional.empty();
        };
    }

    private static boolean isCandidate(String host, Vacancy vacancy, Guest guest, Hosts hosts) {
        String asked = vacancy == Vacancy.MIGRATION ? guest.destination() : "";
        return hosts.takesGuests(host)
                && !host.equals(guest.host())
                && (asked.isEmpty() || asked.equals(Guest.ANY_HOST) || asked.equals(host));
    }

    /// Returns how long this host leaves a vacancy to the guest's host and to better candidates.
    private static Duration delay(Vacancy vacancy, Guest guest, Hosts hosts, long freeBytes) {
        String self = hosts.self();
        // A hash of both names spreads the guests of one host over the others.
        Comparator<String> preference = Comparator.<String, Boolean>comparing(guest.failed()::contains)
                .thenComparing(
                        host -> UUID.nameUUIDFromBytes((guest.name() + "/" + host).getBytes(StandardCharsets.UTF_8)));
        long better = hosts.up().stream()
                .filter(host -> isCandidate(host, vacancy, guest, hosts) && preference.compare(host, self) < 0)
                .count();
        Duration first = switch (vacancy) {
            case HOST_LOST -> Duration.ofSeconds(guest.definition().restartAfterSeconds());
            case NOT_STARTED -> guest.failed().contains(guest.host()) ? RETRY_IN_PLACE : Duration.ZERO;
            case MIGRATION -> Duration.ZERO;
        };
        boolean unfit =
                guest.failed().contains(self) || freeBytes < guest.definition().memoryBytes();
        return first.plus(CANDIDATE_STEP.multipliedBy(better)).plus(unfit ? LAST_RESORT : Duration.ZERO);
    }

    private static Optional<Action> store(Guest next) {
        return Optional.of(new Store(next));
    }

    private static <T> Optional<T> when(boolean condition, T value) {
        return condition ? Optional.of(value) : Optional.empty();
    }
}
