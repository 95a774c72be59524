package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.guest.libvirt.Instance;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Predicate;

/// Decides what one host does next for one guest, without I/O, clocks or threads.
///
/// A guest that needs another host is a [Vacancy]. All hosts compute the same order of candidates, and each
/// waits longer than the one before it. A candidate without a working libvirt therefore only delays the next
/// one.
public final class GuestRules {
    /// The delay between two candidates.
    static final Duration CANDIDATE_STEP = Duration.ofSeconds(2);

    /// The additional delay of a candidate that lacks free memory, or that has failed with this guest.
    public static final Duration LAST_RESORT = Duration.ofSeconds(30);

    /// How long a host that could not start a guest keeps it, to try again.
    public static final Duration RETRY_IN_PLACE = Duration.ofSeconds(5);

    private GuestRules() {}

    /// The hosts as one of them sees them.
    ///
    /// @param up the hosts whose service is running
    public record Hosts(String self, Set<String> up, Set<String> drained) {
        public boolean takesGuests(String host) {
            return up.contains(host) && !drained.contains(host);
        }
    }

    /// Why a guest needs another host.
    enum Vacancy {
        HOST_LOST,
        /// Its host is drained, or cannot or must not start it.
        NOT_STARTED,
        MIGRATION,
        /// Its host could start it, but others have more of its replicas or none of its rivals.
        OFFERED,
        /// It runs on a host that its [HostLimit] excludes.
        MISPLACED,
        /// It runs on the same host as a rival.
        SEPARATION;

        /// Whether the guest stays where it is, unless a host is better.
        boolean isOptional() {
            return this == OFFERED || this == MISPLACED || this == SEPARATION;
        }
    }

    /// What a host does. The record must have been read before the instance was observed.
    public sealed interface Action {}

    /// Replaces the record, unless it has changed.
    public record Store(Guest next) implements Action {}

    /// A command for the host's libvirt.
    public enum Command implements Action {
        /// Starts the domain. The result is stored with [Guest#running] or [Guest#startFailed].
        START("starting"),
        SHUT_DOWN("shutting down"),
        DESTROY("powering off"),
        /// Migrates the domain, and leaves it paused. The result is stored with [Guest#migrated] or
        /// [Guest#migrationAborted].
        MIGRATE("migrating to another host"),
        /// After a migration, success is stored with [Guest#running].
        RESUME("resuming"),
        /// Destroys and undefines the domain. Success is stored with [Guest#discardedOn].
        DISCARD("discarding this host's instance, because the guest belongs to another host");

        public final String description;

        Command(String description) {
            this.description = description;
        }
    }

    /// Returns the next action; empty if there is nothing to do.
    ///
    /// @param vacant how long this host has observed the guest's [#vacancy]
    /// @param freeBytes the memory that the guest can use on this host
    public static Optional<Action> decide(
            Guest guest, Hosts hosts, GuestContext context, Instance instance, Duration vacant, long freeBytes) {
        if (guest.request() == Request.REMOVED) {
            return Optional.empty();
        }
        String self = hosts.self();
        if (guest.host().equals(self)) {
            return manage(guest, hosts, context, instance, vacant);
        }
        boolean unfit =
                guest.failed().contains(self) || freeBytes < guest.definition().memoryBytes();
        Optional<Vacancy> due = vacancy(guest, hosts, context)
                .filter(it -> !(unfit && it.isOptional()))
                .filter(it -> vacant.compareTo(delay(it, guest, hosts, context, unfit)) >= 0);
        if (guest.writers().contains(self)) {
            return due.map(_ -> new Store(guest.migrationAborted("the source host was lost")));
        }
        if (instance.isActive() || guest.deposed().contains(self)) {
            return Optional.of(Command.DISCARD);
        }
        return due.filter(it -> candidates(it, guest, hosts, context).contains(self))
                .map(it -> new Store(
                        switch (it) {
                            case MIGRATION, MISPLACED, SEPARATION -> guest.migratingTo(self);
                            case NOT_STARTED, OFFERED -> guest.startingOn(self);
                            case HOST_LOST -> guest.restartingOn(self, "its host %s was lost".formatted(guest.host()));
                        }));
    }

    /// Decides for the guest's own host.
    private static Optional<Action> manage(
            Guest guest, Hosts hosts, GuestContext context, Instance instance, Duration vacant) {
        boolean wanted = guest.request() == Request.RUNNING;
        return switch (guest.phase()) {
            // An operator has run `virsh start`.
            case OFF -> when(instance.isActive(), new Store(guest.running()));
            case STARTING -> {
                if (instance.isActive() || !wanted) {
                    yield store(instance.isActive() ? guest.running() : guest.stopped());
                }
                yield context.shutdown() == Shutdown.NONE ? start(guest, hosts, context, vacant) : Optional.empty();
            }
            case RUNNING -> {
                if (instance.isActive()) {
                    yield supervise(guest, context, instance);
                }
                yield store(
                        wanted
                                        && (instance != Instance.SHUT_DOWN
                                                || guest.condition().forcesRestart())
                                ? guest.restartingOn(guest.host(), restartCause(guest, instance))
                                : guest.stopped());
            }
            case MIGRATING -> migrate(guest, hosts, context, instance);
            case RESUMING -> {
                if (instance.isPaused()
                        && guest.condition() != Condition.SUSPENDED
                        && guest.condition() != Condition.WRITES_LOST) {
                    yield Optional.of(Command.RESUME);
                }
                yield store(
                        instance.isActive()
                                ? guest.running()
                                : guest.restartingOn(guest.host(), restartCause(guest, instance)));
            }
        };
    }

    private static String restartCause(Guest guest, Instance instance) {
        return switch (guest.condition()) {
            case HALTING -> "";
            case RELOCATING -> "it could not migrate off the drained host " + guest.host();
            case WRITES_LOST -> "a volume had lost some of its writes";
            default ->
                instance == Instance.TERMINATED
                        ? "QEMU was terminated by a signal; to keep a guest off, run `lockstep guest stop`"
                        : "QEMU had ended without a shutdown, or its host had restarted";
        };
    }

    /// Starts a guest that has no instance, unless a better host takes it first.
    private static Optional<Action> start(Guest guest, Hosts hosts, GuestContext context, Duration vacant) {
        if (hosts.drained().contains(guest.host()) || context.excluded().contains(guest.host())) {
            return Optional.empty();
        }
        int better = candidates(Vacancy.OFFERED, guest, hosts, context).size();
        if (guest.destination().equals(Guest.ANY_HOST)) {
            boolean expired = better == 0 || vacant.compareTo(CANDIDATE_STEP.multipliedBy(better + 1L)) >= 0;
            return when(expired, new Store(guest.offered(false)));
        }
        return better > 0 && guest.destination().isEmpty()
                ? store(guest.offered(true))
                : when(guest.isFenced(), Command.START);
    }

    /// Decides for an active instance that is not migrating.
    private static Optional<Action> supervise(Guest guest, GuestContext context, Instance instance) {
        Condition condition = guest.condition();
        if (guest.request() == Request.DESTROYED || condition == Condition.WRITES_LOST) {
            return Optional.of(Command.DESTROY);
        }
        if (context.storage() == Storage.WRITES_LOST) {
            return store(guest.in(Condition.WRITES_LOST));
        }
        if (context.storage() == Storage.SERVING && !guest.histories().isEmpty()) {
            return store(guest.withHistories(Map.of()));
        }
        boolean halts = context.shutdown() == Shutdown.SHUT_DOWN || context.shutdown() == Shutdown.POWER_OFF;
        if (halts && condition != Condition.HALTING) {
            return store(guest.in(Condition.HALTING));
        }
        if (context.shutdown() == Shutdown.POWER_OFF) {
            return Optional.of(Command.DESTROY);
        }
        boolean stops = halts || guest.request() == Request.STOPPED || condition == Condition.RELOCATING;
        // A paused guest does not see the power button.
        if (instance.isPaused() && !instance.awaitsStorage() && (stops || condition == Condition.RESUME_REQUESTED)) {
            return Optional.of(Command.RESUME);
        }
        Condition observed = instance.isPaused() ? Condition.of(instance) : conditionOfRunning(context.storage());
        boolean keeps = condition == Condition.HALTING
                ? halts || observed == Condition.NORMAL
                : condition == Condition.SUSPENDED && observed == Condition.PAUSED;
        if (condition != observed && !keeps && condition != Condition.RELOCATING) {
            return store(guest.in(observed));
        }
        return instance.awaitsStorage()
                ? when(context.storage() == Storage.SERVING, Command.RESUME)
                : when(stops, Command.SHUT_DOWN);
    }

    /// A guest whose failed request is held counts as paused, like one that QEMU has paused for that failure.
    private static Condition conditionOfRunning(Storage storage) {
        return switch (storage) {
            case FULL -> Condition.NO_SPACE;
            case FAILING -> Condition.IO_ERROR;
            default -> Condition.NORMAL;
        };
    }

    /// Decides for the source of a migration.
    private static Optional<Action> migrate(Guest guest, Hosts hosts, GuestContext context, Instance instance) {
        if (instance == Instance.MIGRATED) {
            return store(migrated(guest, context.storage()));
        }
        if (!instance.isActive() || guest.request() != Request.RUNNING || context.storage() == Storage.WRITES_LOST) {
            return store(guest.migrationAborted("the guest has stopped"));
        }
        if (!hosts.up().contains(guest.destination())) {
            return store(guest.migrationAborted("that host was lost"));
        }
        if (conditionOfRunning(context.storage()) != Condition.NORMAL) {
            return store(guest.migrationAborted("one of its requests keeps failing; see `lockstep cluster status`"));
        }
        if (instance != Instance.PAUSED && guest.condition() != Condition.of(instance)) {
            return store(guest.in(Condition.of(instance)));
        }
        return when(guest.isFenced(), Command.MIGRATE);
    }

    /// Returns the record after a migration. Only the source knows whether the instance has lost writes.
    public static Guest migrated(Guest guest, Storage storage) {
        return storage == Storage.WRITES_LOST ? guest.migrated().in(Condition.WRITES_LOST) : guest.migrated();
    }

    /// Returns why the guest needs another host; empty if it needs none.
    public static Optional<Vacancy> vacancy(Guest guest, Hosts hosts, GuestContext context) {
        if (guest.phase() == Phase.OFF || guest.request() == Request.REMOVED || context.shutdown() != Shutdown.NONE) {
            return Optional.empty();
        }
        boolean wanted = guest.request() == Request.RUNNING;
        if (!hosts.up().contains(guest.host())) {
            boolean waitsForService = wanted && guest.condition() == Condition.SERVICE_STOPPED && context.hostAnswers();
            // This also fences a guest that should stop, whose host cannot report that it has.
            return when(!waitsForService, Vacancy.HOST_LOST);
        }
        if (!wanted || guest.condition().forcesRestart() || !guest.histories().isEmpty()) {
            return Optional.empty();
        }
        boolean drained = hosts.drained().contains(guest.host());
        boolean misplaced = context.excluded().contains(guest.host());
        return switch (guest.phase()) {
            case STARTING ->
                drained || misplaced || guest.failed().contains(guest.host())
                        ? Optional.of(Vacancy.NOT_STARTED)
                        : when(guest.destination().equals(Guest.ANY_HOST), Vacancy.OFFERED);
            case RUNNING ->
                drained || !guest.destination().isEmpty()
                        ? Optional.of(Vacancy.MIGRATION)
                        : misplaced ? Optional.of(Vacancy.MISPLACED) : when(context.yields(), Vacancy.SEPARATION);
            default -> Optional.empty();
        };
    }

    /// Returns the hosts that may fill a vacancy, the best one first.
    private static List<String> candidates(Vacancy vacancy, Guest guest, Hosts hosts, GuestContext context) {
        String asked = vacancy == Vacancy.MIGRATION ? guest.destination() : "";
        Predicate<String> improves = host -> !guest.failed().contains(host)
                && (vacancy == Vacancy.SEPARATION
                        ? !context.rivalHosts().contains(host)
                        : vacancy == Vacancy.MISPLACED || context.cost(host) < context.cost(guest.host()));
        // A hash of both names spreads the guests of one host over the others.
        Comparator<String> preference = Comparator.<String, Boolean>comparing(guest.failed()::contains)
                .thenComparingInt(context::cost)
                .thenComparing(
                        host -> UUID.nameUUIDFromBytes((guest.name() + "/" + host).getBytes(StandardCharsets.UTF_8)));
        return hosts.up().stream()
                .filter(host -> hosts.takesGuests(host) && !host.equals(guest.host()))
                .filter(host -> !context.excluded().contains(host))
                .filter(host -> asked.isEmpty() || asked.equals(Guest.ANY_HOST) || asked.equals(host))
                .filter(host -> !vacancy.isOptional() || improves.test(host))
                .sorted(preference)
                .toList();
    }

    /// Returns how long this host leaves a vacancy to the guest's host and to better candidates.
    private static Duration delay(Vacancy vacancy, Guest guest, Hosts hosts, GuestContext context, boolean unfit) {
        List<String> better = candidates(vacancy, guest, hosts, context).stream()
                .takeWhile(host -> !host.equals(hosts.self()))
                .toList();
        Duration first = switch (vacancy) {
            case HOST_LOST -> Duration.ofSeconds(guest.definition().restartAfterSeconds());
            case NOT_STARTED -> guest.failed().contains(guest.host()) ? RETRY_IN_PLACE : Duration.ZERO;
            case MIGRATION, OFFERED, MISPLACED, SEPARATION -> Duration.ZERO;
        };
        boolean breaksRule = context.rivalHosts().contains(hosts.self())
                && !context.rivalHosts().containsAll(better);
        return first.plus(CANDIDATE_STEP.multipliedBy(better.size()))
                .plus(unfit ? LAST_RESORT : breaksRule ? LAST_RESORT.dividedBy(2) : Duration.ZERO);
    }

    private static Optional<Action> store(Guest next) {
        return Optional.of(new Store(next));
    }

    private static <T> Optional<T> when(boolean condition, T value) {
        return condition ? Optional.of(value) : Optional.empty();
    }
}
