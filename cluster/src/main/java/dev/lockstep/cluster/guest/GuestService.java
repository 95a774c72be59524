package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.GuestCatalog.Entry;
import dev.lockstep.colo.Signal;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the guests of one host, and fences the volumes of which it is the primary. Closing it leaves the guests
/// running.
///
/// One thread applies the rules to the cached catalog and the cached list of active domains. Only if that
/// yields an action does a [GuestAgent] consult etcd and libvirt, so idle guests cause no requests to etcd.
///
/// @hidden
public final class GuestService implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final Duration TICK = Duration.ofMillis(500);
    private static final Duration WATCH_RETRY = Duration.ofSeconds(5);

    private final GuestHost host;
    private final GuestCatalog catalog;
    private final GuestAgent agent;
    private final Signal wake = new Signal();
    private final AtomicBoolean changed = new AtomicBoolean();
    private final Thread thread;

    /// Only `thread` uses these three.
    private final Map<String, Tasks> guests = new HashMap<>();

    private final Map<String, PacedTask> fences = new HashMap<>();
    private @Nullable Thread watcher;

    /// The UUIDs of the active domains, as libvirt has last reported them.
    private volatile Set<String> active = Set.of();

    private volatile boolean closed;

    private record Tasks(PacedTask steps, VacancyTimer timer) {}

    public GuestService(GuestHost host, CatalogStore store) {
        this.host = host;
        catalog = new GuestCatalog(store);
        agent = new GuestAgent(host, catalog);
        thread = Thread.ofVirtual().name("guests").unstarted(this::run);
    }

    /// Begins to act. It does not block, and contacts libvirt only if the cluster has a guest.
    public void start() {
        catalog.store().onChange(this::wakeUp);
        thread.start();
    }

    /// Returns the commands for the host's monitor.
    public List<Command<?>> commands() {
        return new GuestCommands(host, catalog).commands();
    }

    /// Returns the status of all guests, ordered by name.
    public List<GuestStatus> status(ClusterView view) {
        return catalog.list(view).stream()
                .map(entry -> GuestStatus.of(entry.guest(), view))
                .toList();
    }

    /// Returns the definitions of all guests, ordered by name.
    public List<Definition> definitions(ClusterView view) {
        return catalog.list(view).stream().map(it -> it.guest().definition()).toList();
    }

    private void wakeUp() {
        changed.set(true);
        wake.signal();
    }

    private void run() {
        while (!closed) {
            changed.set(false);
            ClusterView view = catalog.store().view();
            List<Entry> entries = catalog.list(view);
            if (view.isCurrent()) {
                GuestRules.Hosts hosts = GuestCatalog.hosts(view, host.name());
                entries.forEach(entry -> check(entry, hosts));
            } else {
                guests.values().forEach(tasks -> tasks.timer().reset());
            }
            guests.entrySet()
                    .removeIf(it -> !it.getValue().steps().isBusy()
                            && catalog.find(view, it.getKey()).isEmpty());
            fences.entrySet()
                    .removeIf(it -> !it.getValue().isBusy()
                            && view.catalog().guestOf(it.getKey()).isEmpty());
            if (watcher == null && !entries.isEmpty()) {
                watcher = Thread.ofVirtual().name("guest-events").start(this::watch);
            }
            boolean _ = wake.await(() -> closed || changed.get(), entries.isEmpty() ? Long.MAX_VALUE : TICK.toNanos());
        }
        if (watcher != null) {
            watcher.interrupt();
        }
        guests.values().forEach(tasks -> tasks.steps().interrupt());
        fences.values().forEach(PacedTask::interrupt);
    }

    private void check(Entry entry, GuestRules.Hosts hosts) {
        Guest guest = entry.guest();
        for (String volume : guest.definition().volumes()) {
            boolean confirmed = guest.fenced().contains(volume);
            if (host.volumes()
                    .writers(volume)
                    .filter(it -> !confirmed || !it.equals(guest.writers()))
                    .isPresent()) {
                fences.computeIfAbsent(volume, _ -> new PacedTask("cannot fence the volume " + volume, this::wakeUp))
                        .offer(guest.writers(), () -> {
                            agent.fence(guest.name(), volume);
                            return true;
                        });
            }
        }
        Tasks tasks = guests.computeIfAbsent(
                guest.name(), name -> new Tasks(new PacedTask("guest " + name, this::wakeUp), new VacancyTimer()));
        Duration vacant = tasks.timer().observe(guest, hosts, System.nanoTime());
        Instance assumed = active.contains(guest.definition().uuid()) ? Instance.RUNNING : Instance.OFF;
        GuestRules.decide(guest, hosts, assumed, vacant, Long.MAX_VALUE)
                .ifPresent(action -> tasks.steps().offer(action, () -> agent.step(entry, hosts, vacant)));
    }

    private void watch() {
        try {
            while (!closed) {
                try {
                    LibvirtHelper.SYSTEM.watch(uuids -> {
                        active = uuids;
                        wakeUp();
                    });
                } catch (IOException e) {
                    // A host without libvirt is normal. A step that needs it logs a warning.
                    LOG.debug("cannot watch libvirt: {}", e.getMessage());
                    active = Set.of();
                }
                Thread.sleep(WATCH_RETRY);
            }
        } catch (InterruptedException _) {
            // The service is stopping.
        }
    }

    @Override
    public void close() {
        closed = true;
        wake.signal();
        agent.close();
    }
}
