package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Evacuation;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestCatalog.Entry;
import dev.lockstep.cluster.guest.GuestHandover;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Migrates the guests off this host when its machine shuts down, before libvirt stops the rest. One thread uses it,
/// once.
///
/// The other hosts take the guests as in a drain. The request is in each guest's record, and not in the host's mode,
/// so nothing has to be undone after the boot, and a guest whose volumes need this host can stay.
public final class HostDeparture {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.guest");
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);

    /// Lets hosts that are powered off together announce that, before a guest moves to one of them.
    private static final Duration ANNOUNCEMENT_DELAY = Duration.ofSeconds(5);

    /// How long the migrations may take to end once the time has expired.
    private static final Duration CANCEL_TIMEOUT = Duration.ofSeconds(20);

    /// What remains of the cluster without this host.
    public interface Remainder {
        /// Asks the other hosts, and returns those that are not stopping.
        Set<String> stayingHosts();

        /// Whether a volume accepts writes with only these hosts.
        boolean serves(String volume, Set<String> staying);
    }

    private final GuestHost host;
    private final GuestCatalog catalog;
    private final Remainder remainder;
    private final Deadline announced = Deadline.after(ANNOUNCEMENT_DELAY);
    private final Deadline deadline;

    /// Why each guest stays, as of the last poll.
    private final Map<String, String> causes = new TreeMap<>();

    HostDeparture(GuestHost host, GuestCatalog catalog, Remainder remainder, Duration timeout) {
        this.host = host;
        this.catalog = catalog;
        this.remainder = remainder;
        deadline = Deadline.after(timeout);
    }

    /// Returns when each guest has left or has to stay.
    void run() throws InterruptedException {
        Deadline end = Deadline.after(deadline.left().plus(CANCEL_TIMEOUT));
        try {
            new Evacuation(catalog).forgetFailures(host.name());
        } catch (IOException e) {
            LOG.warn("cannot repeat the failed migrations: {}", e.getMessage());
        }
        while (poll() && !end.hasPassed()) {
            Time.sleep(POLL_INTERVAL);
        }
        causes.forEach((guest, cause) -> LOG.warn("{}: it shuts down with this host: {}", guest, cause));
    }

    /// Returns whether a guest needs more time.
    private boolean poll() throws InterruptedException {
        causes.clear();
        ClusterView view = catalog.store().view();
        List<Entry> entries = catalog.list(view).stream()
                .filter(it -> it.guest().hasInstance() && it.guest().writers().contains(host.name()))
                .toList();
        Set<String> staying = entries.isEmpty() ? Set.of() : remainder.stayingHosts();
        boolean waits = false;
        for (Entry entry : entries) {
            try {
                waits |= step(view, entry, staying);
            } catch (IOException e) {
                causes.put(entry.guest().name(), String.valueOf(e.getMessage()));
                waits = true;
            }
        }
        // Until this host has discarded a migrated domain, the status would warn of an old instance.
        waits |= hasLibvirt(view)
                && catalog.guests(view).stream().anyMatch(it -> it.deposed().contains(host.name()));
        return waits && view.isCurrent();
    }

    /// Requests or ends the migration of a guest. Returns whether it needs more time.
    private boolean step(ClusterView view, Entry entry, Set<String> staying) throws IOException, InterruptedException {
        Guest guest = entry.guest();
        if (!guest.host().equals(host.name()) || guest.phase() == Phase.RESUMING) {
            // An arriving guest is paused, and could not shut down.
            return true;
        }
        Optional<String> cause = findCauseToStay(view, guest, staying);
        cause.ifPresent(it -> causes.put(guest.name(), it));
        if (guest.phase() == Phase.MIGRATING) {
            if (cause.isPresent()) {
                // libvirt cannot shut down a domain that is migrating.
                host.libvirt()
                        .run(Libvirt.Verb.CANCEL_MIGRATION, guest.definition().uuid());
            }
            return true;
        }
        if (cause.isPresent()) {
            return !guest.destination().isEmpty() && !catalog.replace(entry, guest.migrationRequested(""));
        }
        if (announced.hasPassed() && !staying.contains(guest.destination())) {
            boolean _ = catalog.replace(entry, guest.offered(true));
        }
        return true;
    }

    private Optional<String> findCauseToStay(ClusterView view, Guest guest, Set<String> staying) {
        if (staying.isEmpty() || ShutdownRecord.of(view.catalog()).isPresent()) {
            return Optional.of("all hosts are stopping");
        }
        if (!view.isCurrent() || !hasLibvirt(view)) {
            return Optional.of((view.isCurrent() ? "libvirt" : "etcd") + " is unavailable");
        }
        if (guest.request() != Guest.Request.RUNNING || guest.condition().forcesRestart()) {
            return Optional.of("it is already stopping");
        }
        if (deadline.hasPassed()) {
            return Optional.of("the time for migrations has expired");
        }
        return guest.definition().volumes().stream()
                .filter(it -> !remainder.serves(it, staying))
                .findFirst()
                .map("the remaining hosts cannot serve its volume %s"::formatted)
                .or(() -> Evacuation.findStuck(view, guest, staying::contains).map(Evacuation.Stuck::cause));
    }

    private boolean hasLibvirt(ClusterView view) {
        return GuestHandover.hasLibvirt(view, host.name());
    }
}
