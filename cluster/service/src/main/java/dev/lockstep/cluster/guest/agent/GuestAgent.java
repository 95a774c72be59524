package dev.lockstep.cluster.guest.agent;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestCatalog.Entry;
import dev.lockstep.cluster.guest.GuestContext;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.guest.GuestRules;
import dev.lockstep.cluster.guest.GuestRules.Action;
import dev.lockstep.cluster.guest.GuestRules.Command;
import dev.lockstep.cluster.guest.Passthrough;
import dev.lockstep.cluster.guest.StartOrder;
import dev.lockstep.cluster.guest.libvirt.DomainRemoval;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Verb;
import dev.lockstep.cluster.guest.libvirt.MemoryNeed;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.runtime.Time;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries out the decisions of [GuestRules] on one host. Thread-safe, but each guest takes one step at a time.
final class GuestAgent implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.guest");

    /// How long a resumed guest runs before its state counts, so that one which pauses again at once stays listed
    /// as paused.
    private static final Duration RESUME_CHECK_DELAY = Duration.ofMillis(500);

    private static final Duration TURN_POLL_INTERVAL = Duration.ofMillis(500);

    private final GuestHost host;
    private final StartOrder order;
    private final GuestCatalog catalog;
    private final GuestState state;
    private final GuestFollower follower;
    private final Libvirt libvirt;

    /// Lets one thread at a time open or close `tunnel`.
    private final Semaphore opening = new Semaphore(1);

    /// Null until this host accepts its first migration.
    private @Nullable Closeable tunnel;

    /// Whether the machine is shutting down, so that this host takes no guest.
    private volatile boolean departing;

    GuestAgent(GuestHost host, GuestCatalog catalog, GuestState state, GuestFollower follower) {
        this.follower = follower;
        this.state = state;
        this.host = host;
        libvirt = host.libvirt();
        this.catalog = catalog;
        order = new StartOrder(name -> host.monitors().call(name, GuestCalls.UPTIMES, Call.NOTHING), Time::nanos);
    }

    /// Makes a volume of which this host is the primary enforce the guest's writers, and confirms that in the
    /// record.
    ///
    /// The record is read only now, so that a new primary never restores the writers of an outdated view.
    void fence(String name, String volume) throws IOException, InterruptedException {
        Optional<Entry> read = catalog.find(catalog.current(), name);
        if (read.isPresent() && read.get().guest().definition().volumes().contains(volume)) {
            host.volumes().setWriters(volume, read.get().guest().writers());
            boolean _ = catalog.replace(read.get(), read.get().guest().fenceConfirmed(volume));
        }
    }

    /// Returns the state of a guest's volumes on this host. It does not block.
    Storage storage(Guest guest) {
        Set<String> volumes = guest.definition().volumes();
        if (!guest.host().equals(host.name())) {
            return Storage.UNAVAILABLE;
        }
        // A volume that serves has a history, so this comes first.
        boolean serving = volumes.stream().allMatch(volume -> host.volumes().serves(volume, 0));
        if (volumes.stream().anyMatch(host.volumes()::hasLostWrites)
                || guest.histories().entrySet().stream()
                        .anyMatch(it -> host.volumes().mayLackWrites(it.getKey(), it.getValue()))) {
            return Storage.WRITES_LOST;
        }
        return volumes.stream()
                .flatMap(it -> host.volumes().failureHold(it).flatMap(FailureHold::failure).stream())
                .map(it -> it == Kind.NO_SPACE ? Storage.FULL : Storage.FAILING)
                .max(Comparator.naturalOrder())
                .orElse(serving ? Storage.SERVING : Storage.UNAVAILABLE);
    }

    /// Returns whether the start order lets a guest start. If not, it returns after a short pause.
    boolean awaitTurn(Guest guest) throws InterruptedException {
        boolean mayStart = order.mayStart(guest, catalog.roster(catalog.store().view()));
        if (!mayStart) {
            Time.sleep(TURN_POLL_INTERVAL);
        }
        return mayStart;
    }

    /// Resumes a guest that an I/O error has paused, while the catalog is unavailable. If the guest has been
    /// restarted elsewhere, its volumes reject this instance, which pauses again.
    void resumeWithoutCatalog(Guest guest) throws IOException, InterruptedException {
        if (libvirt.state(guest.definition().uuid()).awaitsStorage() && storage(guest) == Storage.SERVING) {
            Guest _ = carryOut(Command.RESUME, guest, catalog.store().view());
        }
    }

    /// Runs a [HostDeparture]. Afterwards libvirt's helper rejects the requests that a new guest would need.
    void depart(HostDeparture.Remainder remainder, Duration timeout) throws InterruptedException {
        departing = true;
        try {
            new HostDeparture(host, catalog, remainder, timeout).run();
        } finally {
            departing = false;
        }
    }

    /// Records that a guest keeps running while this host's service is stopped. It fails while the host shuts
    /// down.
    void leaveRunning(Guest guest) throws IOException, InterruptedException {
        if (libvirt.state(guest.definition().uuid()).isActive()) {
            catalog.change(guest.name(), (latest, _) -> {
                if (!latest.host().equals(host.name())
                        || latest.phase() != Guest.Phase.RUNNING
                        || latest.condition().forcesRestart()) {
                    return latest;
                }
                if (storage(latest) == Storage.WRITES_LOST) {
                    return latest.in(Guest.Condition.WRITES_LOST);
                }
                Map<String, String> histories = new HashMap<>(latest.histories());
                for (String volume : latest.definition().volumes()) {
                    host.volumes().history(volume).ifPresent(it -> histories.put(volume, it));
                }
                return latest.in(Guest.Condition.SERVICE_STOPPED).withHistories(histories);
            });
        }
    }

    /// Decides again from the newest catalog and from libvirt, and acts. Returns whether the next step may
    /// follow at once.
    ///
    /// @param vacant how long this host has observed the vacancy of `read` with the hosts `seen`
    boolean step(Entry read, GuestRules.Hosts seen, boolean hostAnswers, Duration vacant)
            throws IOException, InterruptedException {
        Guest guest = read.guest();
        ClusterView view = catalog.current();
        GuestRules.Hosts hosts = GuestCatalog.hosts(view, host.name());
        if (!catalog.find(view, guest.name()).equals(Optional.of(read)) || !hosts.equals(seen)) {
            return true;
        }
        Instance instance = libvirt.state(guest.definition().uuid());
        GuestContext context = catalog.roster(view).context(guest, storage(guest), hostAnswers);
        Optional<Action> action = GuestRules.decide(
                guest,
                hosts,
                context,
                instance,
                vacant,
                MemoryNeed.of(guest.definition()).usableBytes(libvirt.memory()));
        if (action.isEmpty()) {
            return false;
        }
        if (action.get() == Command.START && !awaitTurn(guest)) {
            return true;
        }
        Guest next = carryOut(action.get(), guest, view);
        // Two rivals that lose their host together must not both choose this one.
        boolean claims =
                !guest.writers().contains(host.name()) && next.writers().contains(host.name());
        if (claims && departing) {
            return false;
        }
        List<String> rivals = catalog.roster(view).rivalsOn(guest, host.name());
        if (catalog.replace(
                read,
                next,
                latest -> !claims || rivals.equals(catalog.roster(latest).rivalsOn(guest, host.name())))) {
            logChange(guest, next);
        }
        // The pause slows down a guest that keeps crashing, or that keeps finding its pool full.
        return action.get() != Command.START && action.get() != Command.SHUT_DOWN && action.get() != Command.RESUME;
    }

    private static void logChange(Guest guest, Guest next) {
        if (!describe(guest).equals(describe(next))) {
            LOG.info("{}: {} -> {}", guest.name(), describe(guest), describe(next));
        }
        if (guest.hasInstance() && !next.hasInstance() && !next.restartCause().isEmpty()) {
            LOG.warn("{}: restarting it, because {}", guest.name(), next.restartCause());
        }
    }

    private static String describe(Guest guest) {
        String condition = guest.condition() == Guest.Condition.NORMAL ? "" : " (" + guest.condition() + ")";
        return (guest.phase() + condition).toLowerCase(Locale.ROOT).replace('_', ' ') + " on " + guest.host();
    }

    /// Returns the record after an action.
    private Guest carryOut(Action action, Guest guest, ClusterView view) throws IOException, InterruptedException {
        if (action instanceof Command command) {
            LOG.info("{}: {}", guest.name(), command.description);
        }
        String uuid = guest.definition().uuid();
        return switch (action) {
            case GuestRules.Store(Guest next) -> {
                if (next.phase() == Guest.Phase.MIGRATING) {
                    openTunnel();
                }
                if (guest.hasInstance() && guest.host().equals(host.name()) && next.phase() == Guest.Phase.STARTING) {
                    forgetLosses(guest);
                    // The restart may go to another host.
                    state.sync(guest.name());
                } else if (guest.hasInstance() && next.phase() == Guest.Phase.OFF) {
                    state.trySaveFirmware(guest.name());
                }
                yield next;
            }
            case Command.START -> start(guest);
            case Command.MIGRATE -> migrate(guest, view);
            case Command.RESUME -> {
                follower.awaitGate(guest.name());
                libvirt.run(Verb.RESUME, uuid);
                if (guest.phase() == Guest.Phase.RESUMING) {
                    yield guest.running();
                }
                Time.sleep(RESUME_CHECK_DELAY);
                yield guest;
            }
            case Command.DISCARD -> {
                DomainRemoval.discardDeposed(libvirt, uuid, guest.definition().xml());
                yield guest.discardedOn(host.name());
            }
            case Command.SHUT_DOWN, Command.DESTROY -> {
                libvirt.run(action == Command.DESTROY ? Verb.DESTROY : Verb.SHUTDOWN, uuid);
                yield guest;
            }
        };
    }

    /// Makes the volumes of a guest without an instance accept requests again, because no cache is left that a
    /// loss of writes could concern.
    private void forgetLosses(Guest guest) {
        guest.definition().volumes().forEach(volume -> host.volumes().setSupervised(volume, false));
    }

    private Guest start(Guest guest) throws InterruptedException {
        forgetLosses(guest);
        try {
            follower.awaitGate(guest.name());
            if (!state.prepareStart(guest)) {
                return guest;
            }
            Passthrough.requireDevices(catalog.store().view(), guest, libvirt);
            libvirt.run(Verb.START, guest.definition().uuid());
            return guest.running();
        } catch (IOException e) {
            return logged(guest.startFailed(String.valueOf(e.getMessage())));
        }
    }

    private Guest migrate(Guest guest, ClusterView view) throws InterruptedException {
        try {
            if (!state.prepareMigration(guest)) {
                return guest;
            }
            HostRecord destination = view.catalog().hosts().get(guest.destination());
            if (destination == null) {
                throw new IOException("there is no host " + guest.destination());
            }
            libvirt.migrate(
                    guest.definition().uuid(),
                    destination,
                    Objects.requireNonNull(host.socket().toAbsolutePath().getParent()));
            return GuestRules.migrated(guest, storage(guest));
        } catch (IOException e) {
            return logged(guest.migrationAborted(String.valueOf(e.getMessage())));
        }
    }

    private static Guest logged(Guest failed) {
        LOG.warn("{}: {}", failed.name(), failed.error());
        return failed;
    }

    private void openTunnel() throws IOException, InterruptedException {
        opening.acquire();
        try {
            if (tunnel == null) {
                tunnel = libvirt.receive(this::expects);
            }
        } finally {
            opening.release();
        }
    }

    private boolean expects(String uuid) throws IOException, InterruptedException {
        return catalog.guests(catalog.current()).stream()
                .anyMatch(guest -> guest.phase() == Guest.Phase.MIGRATING
                        && guest.destination().equals(host.name())
                        && guest.definition().uuid().equals(uuid));
    }

    @Override
    public void close() {
        opening.acquireUninterruptibly();
        try {
            if (tunnel != null) {
                tunnel.close();
            }
        } catch (IOException e) {
            LOG.debug("cannot close the listener for migrations: {}", e.toString());
        } finally {
            opening.release();
        }
    }
}
