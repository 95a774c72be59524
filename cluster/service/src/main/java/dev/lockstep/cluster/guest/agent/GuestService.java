package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.DeletedGuest;
import dev.lockstep.cluster.guest.Evacuation;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestCatalog.Entry;
import dev.lockstep.cluster.guest.GuestContext;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.GuestHandover;
import dev.lockstep.cluster.guest.GuestRoster;
import dev.lockstep.cluster.guest.GuestRules;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.VacancyTimer;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.PacedTask;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Runs the guests of one host, and fences the volumes of which it is the primary. Closing it leaves the guests
/// running.
///
/// One loop applies the rules to the cached catalog and the cached list of active domains. Only if that
/// yields an action does a [GuestAgent] consult etcd and libvirt, so idle guests cause no requests to etcd.
public final class GuestService implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final Duration LEAVE_TIMEOUT = Duration.ofSeconds(10);
    private static final Duration WATCH_RETRY = Duration.ofSeconds(5);

    /// The interval of the checks while a guest waits for something. Volumes and timers do not wake the loop.
    private static final Duration TICK = Duration.ofMillis(500);

    private static final Duration IDLE_TICK = Duration.ofSeconds(2);

    private final GuestHost host;
    private final GuestCatalog catalog;
    private final GuestState state;
    private final GuestFollower follower;
    private final GuestAgent agent;
    private final Loop loop = new Loop("guests", this::checkAll);
    private final PacedTask undefining = new PacedTask("cannot undefine a deleted guest", loop::wake);

    /// Only the loop uses these four, and [#close] after its end.
    private final Map<String, Tasks> guests = new HashMap<>();

    private final Map<String, PacedTask> fences = new HashMap<>();
    private final Map<String, HostProbe> probes = new HashMap<>();
    private @Nullable Task<?> watcher;

    /// Guards `supervised`, and keeps the supervision of an older view from replacing that of a newer one.
    private final Object supervising = new Object();

    private final Set<String> supervised = new HashSet<>();

    /// The active domains by UUID, as libvirt has last reported them.
    private volatile Map<String, Instance> active = Map.of();

    /// The [Time#nanos] since which each of them has been reported.
    private final Map<String, Long> activeSince = new ConcurrentHashMap<>();

    private record Tasks(PacedTask steps, VacancyTimer timer) {}

    public GuestService(GuestHost host, CatalogStore store) {
        this.host = host;
        catalog = new GuestCatalog(store);
        state = new GuestState(host, catalog);
        follower = new GuestFollower(host, catalog, state, loop::wake);
        agent = new GuestAgent(host, catalog, state, follower);
    }

    /// Begins to act. It does not block, and contacts libvirt only if the cluster has a guest.
    public void start() {
        catalog.store().onChange(loop::wake);
        loop.start();
    }

    /// Returns the commands for the host's monitor.
    public List<Command<?>> commands() {
        List<Command<?>> commands = new ArrayList<>(new GuestCommands(host, catalog, state, follower).commands());
        commands.addAll(new DiskResize(host, catalog).commands());
        commands.addAll(new GuestHandover(catalog, host.name()).commands());
        commands.addAll(evacuation().commands());
        commands.add(PendingChanges.AWAIT.serve(_ -> follower.awaitChanges()));
        commands.add(GuestCalls.UPTIMES.serve(_ -> uptimes()));
        return commands;
    }

    public Evacuation evacuation() {
        return new Evacuation(catalog);
    }

    /// Migrates this host's guests away because its machine shuts down, as far as that is possible in time.
    public void depart(HostDeparture.Remainder remainder, Duration timeout) throws InterruptedException {
        agent.depart(remainder, timeout);
    }

    /// Returns access to the stored definitions.
    ///
    /// @throws IOException if this host exports the volumes at an address that guests cannot use
    public GuestDefinitions stored() throws IOException {
        return new GuestDefinitions(catalog, host.name(), host.socket());
    }

    /// Stores the present definition and firmware state of a guest of this host.
    public void sync(String name) throws IOException, InterruptedException {
        state.sync(name);
    }

    /// Records the history of a copy that is about to be promoted by force. The host of the volume's guest then finds a
    /// loss of writes even if its service was killed, and has forgotten which history the instance has seen.
    public void recordHistory(String volume, String history) throws IOException, InterruptedException {
        ClusterView view = catalog.store().view();
        Optional<Guest> user = view.catalog()
                .guestOf(volume)
                .flatMap(name -> catalog.guest(view, name))
                .filter(Guest::hasInstance);
        if (user.isPresent()) {
            catalog.change(user.get().name(), (latest, _) -> latest.withHistory(volume, history));
        }
    }

    /// Freezes the file systems of a guest of this host.
    public Frozen freeze(Definition guest) throws IOException {
        return host.libvirt().freeze(guest.uuid());
    }

    private JsonNode uptimes() {
        ObjectNode seconds = Json.object();
        for (Guest guest : ownInstances()) {
            Long since = activeSince.get(guest.definition().uuid());
            if (since != null) {
                seconds.put(guest.name(), Time.since(since).toSeconds());
            }
        }
        return seconds;
    }

    /// Returns the guests whose record shows an instance on this host.
    private List<Guest> ownInstances() {
        return catalog.guests(catalog.store().view()).stream()
                .filter(guest -> guest.hasInstance() && guest.host().equals(host.name()))
                .filter(guest -> guest.request() != Guest.Request.REMOVED)
                .toList();
    }

    /// Returns the status of all guests, ordered by name.
    public List<GuestStatus> status(ClusterView view) {
        return catalog.guests(view).stream()
                .map(it -> status(view, it, PendingChanges.NONE))
                .toList();
    }

    /// Returns the status of all guests after a brief wait for the changes that their hosts are storing.
    ///
    /// @param responding the hosts that can be asked without delay
    public List<GuestStatus> awaitStatus(ClusterView view, Set<String> responding) throws InterruptedException {
        PendingChanges pending = PendingChanges.await(host.monitors(), view, catalog.guests(view), responding);
        boolean changed =
                pending.isNewerThan(view) && catalog.store().await(it -> !pending.isNewerThan(it), PendingChanges.WAIT);
        ClusterView latest = changed ? catalog.store().view() : view;
        return catalog.guests(latest).stream()
                .map(it -> status(latest, it, pending))
                .toList();
    }

    public GuestStatus status(ClusterView view, String name) throws IOException {
        return status(
                view, catalog.guest(view, name).orElseThrow(() -> GuestCatalog.absent(name)), PendingChanges.NONE);
    }

    private GuestStatus status(ClusterView view, Guest guest, PendingChanges pending) {
        // Without etcd, this host cannot record that its guest is paused or resumed.
        boolean unrecorded = !view.isCurrent() && isOwnAndActive(guest);
        return catalog.roster(view)
                .status(unrecorded ? guest.in(Guest.Condition.of(assumed(guest))) : guest, pending.notes(view, guest));
    }

    private Instance assumed(Guest guest) {
        return active.getOrDefault(guest.definition().uuid(), Instance.OFF);
    }

    private boolean isOwnAndActive(Guest guest) {
        return guest.phase() == Guest.Phase.RUNNING
                && guest.request() != Guest.Request.REMOVED
                && guest.host().equals(host.name())
                && assumed(guest).isActive();
    }

    /// Returns the definitions of all guests, ordered by name.
    public List<Definition> definitions(ClusterView view) {
        return catalog.guests(view).stream().map(Guest::definition).toList();
    }

    public Definition definition(ClusterView view, String name) throws IOException {
        return catalog.guest(view, name)
                .orElseThrow(() -> GuestCatalog.absent(name))
                .definition();
    }

    /// Starts the work that is due, without blocking.
    private Duration checkAll() {
        ClusterView view = catalog.store().view();
        List<Entry> entries = catalog.list(view);
        superviseVolumes();
        follower.check(view);
        boolean idle = view.isCurrent();
        List<String> released = catalog.released(view);
        if (view.isCurrent()) {
            GuestRules.Hosts hosts = GuestCatalog.hosts(view, host.name());
            GuestRoster roster = catalog.roster(view);
            probes.keySet().removeAll(hosts.up());
            for (Entry entry : entries) {
                idle &= check(entry, hosts, roster);
            }
            released.forEach(this::release);
        } else {
            guests.values().forEach(tasks -> tasks.timer().reset());
            entries.forEach(entry -> checkWithoutCatalog(entry.guest()));
        }
        guests.entrySet()
                .removeIf(it -> !it.getValue().steps().isBusy()
                        && catalog.find(view, it.getKey()).isEmpty());
        fences.entrySet()
                .removeIf(it -> !it.getValue().isBusy()
                        && view.catalog().guestOf(it.getKey()).isEmpty());
        if (watcher == null && !entries.isEmpty()) {
            watcher = Task.run("guest-events", this::watch);
        }
        List<DeletedGuest> deleted = DeletedGuest.on(view, host.name());
        if (!deleted.isEmpty() && view.isCurrent()) {
            undefining.offer(deleted, () -> {
                state.undefine(deleted.getFirst());
                return true;
            });
        }
        if (!released.isEmpty() || !deleted.isEmpty() || follower.hasFormerGates()) {
            return TICK;
        }
        return entries.isEmpty() ? Loop.UNTIL_WOKEN : idle ? IDLE_TICK : TICK;
    }

    private PacedTask fence(String volume) {
        return fences.computeIfAbsent(volume, _ -> new PacedTask("cannot fence the volume " + volume, loop::wake));
    }

    private void release(String volume) {
        if (host.volumes().writers(volume).isPresent()) {
            fence(volume).offer(Set.of(), () -> {
                state.release(volume);
                return true;
            });
        }
    }

    /// Applies the newest catalog to an attached volume, if a guest of this host uses it. It must run before the
    /// volume has its first route, because QEMU repeats its waiting requests as soon as it has reconnected. Any
    /// thread may call it, also before [#start]. It does not block.
    public void superviseVolume(String volume) {
        synchronized (supervising) {
            ClusterView view = catalog.store().view();
            VolumeRecord record = view.catalog().volumes().get(volume);
            List<Entry> users = record != null && record.isReadOnly()
                    ? catalog.list(view)
                    : view.catalog().guestOf(volume).flatMap(it -> catalog.find(view, it)).stream()
                            .toList();
            supervised.addAll(supervise(users));
        }
    }

    private void superviseVolumes() {
        synchronized (supervising) {
            Set<String> used = supervise(catalog.list(catalog.store().view()));
            supervised.removeAll(used);
            supervised.forEach(volume -> host.volumes().setSupervised(volume, false));
            supervised.clear();
            supervised.addAll(used);
        }
    }

    /// Supervises and returns the volumes that some guests use on this host.
    private Set<String> supervise(List<Entry> entries) {
        Set<String> used = entries.stream()
                .map(Entry::guest)
                .filter(guest -> guest.hasInstance() && guest.writers().contains(host.name()))
                .flatMap(guest -> Stream.concat(
                        guest.definition().volumes().stream(),
                        guest
                                .definition()
                                .readOnlyVolumes(catalog.store().view().catalog())
                                .stream()
                                .map(VolumeRecord::name)))
                .collect(Collectors.toSet());
        // A lost block of a shared medium fails its reads, as that of a real one does.
        used.stream()
                .filter(it -> catalog.store().view().catalog().guestOf(it).isPresent())
                .forEach(volume ->
                        host.volumes().failureHold(volume).ifPresent(it -> it.setScope(state.holdScope(volume))));
        Map<String, String> histories = new HashMap<>();
        entries.forEach(it -> histories.putAll(it.guest().histories()));
        used.forEach(volume -> host.volumes().requireHistory(volume, histories.getOrDefault(volume, "")));
        used.forEach(volume -> host.volumes().setSupervised(volume, true));
        return used;
    }

    private Tasks tasks(Guest guest) {
        return guests.computeIfAbsent(
                guest.name(), name -> new Tasks(new PacedTask("guest " + name, loop::wake), new VacancyTimer()));
    }

    private void checkWithoutCatalog(Guest guest) {
        if (isOwnAndActive(guest)
                && assumed(guest).awaitsStorage()
                && guest.condition() != Guest.Condition.WRITES_LOST
                && agent.storage(guest) == GuestContext.Storage.SERVING) {
            tasks(guest).steps().offer(GuestRules.Command.RESUME, () -> {
                agent.resumeWithoutCatalog(guest);
                return false;
            });
        }
    }

    private boolean hostAnswers(Guest guest, GuestRules.Hosts hosts, ClusterView view) {
        HostRecord record = view.catalog().hosts().get(guest.host());
        return guest.condition() == Guest.Condition.SERVICE_STOPPED
                && !hosts.up().contains(guest.host())
                && record != null
                && record.mode() != HostRecord.Mode.REMOVED
                && probes.computeIfAbsent(guest.host(), _ -> new HostProbe())
                        .isRefused(host.libvirt(), Address.parse(record.monitor()));
    }

    /// Starts the next step for a guest. Returns true if it needs none, and waits for nothing.
    private boolean check(Entry entry, GuestRules.Hosts hosts, GuestRoster roster) {
        Guest guest = entry.guest();
        for (String volume : guest.definition().volumes()) {
            boolean confirmed = guest.fenced().contains(volume);
            if (host.volumes()
                    .writers(volume)
                    .filter(it -> !confirmed || !it.equals(guest.writers()))
                    .isPresent()) {
                fence(volume).offer(guest.writers(), () -> {
                    agent.fence(guest.name(), volume);
                    return true;
                });
            }
        }
        Tasks tasks = tasks(guest);
        boolean hostAnswers = hostAnswers(guest, hosts, roster.view());
        GuestContext context = roster.context(guest, agent.storage(guest), hostAnswers);
        Duration vacant = tasks.timer().observe(guest, hosts, context, Time.nanos());
        Optional<GuestRules.Action> next =
                GuestRules.decide(guest, hosts, context, assumed(guest), vacant, Long.MAX_VALUE);
        next.ifPresent(action -> tasks.steps().offer(action, () -> {
            // A guest that waits for its turn causes no requests to etcd or libvirt.
            boolean waits = action == GuestRules.Command.START && !agent.awaitTurn(guest);
            return waits || agent.step(entry, hosts, hostAnswers, vacant);
        }));
        return next.isEmpty()
                && guest.isFenced()
                && guest.condition() == Guest.Condition.NORMAL
                && GuestRules.vacancy(guest, hosts, context).isEmpty();
    }

    private void watch() throws InterruptedException {
        while (true) {
            try {
                host.libvirt().watch(this::setActive);
            } catch (IOException e) {
                // A host without libvirt is normal. A step that needs it logs a warning.
                LOG.debug("cannot watch libvirt: {}", e.getMessage());
                setActive(Map.of());
            }
            Time.sleep(WATCH_RETRY);
        }
    }

    private void setActive(Map<String, Instance> domains) {
        activeSince.keySet().retainAll(domains.keySet());
        domains.keySet().forEach(uuid -> activeSince.putIfAbsent(uuid, Time.nanos()));
        active = domains;
        loop.wake();
    }

    /// Records that this host's guests outlast its service, so that no other host restarts them while this one has
    /// power, and saves their last firmware changes. It follows [#close], and returns within 10 s.
    public void leaveGuestsRunning() throws InterruptedException {
        if (!catalog.store().view().isCurrent()) {
            return;
        }
        Deadline deadline = Deadline.after(LEAVE_TIMEOUT);
        List<Task<?>> calls = new ArrayList<>();
        for (Guest guest : ownInstances()) {
            calls.add(Task.run("guest-firmware", () -> state.trySaveFirmware(guest.name())));
            calls.add(
                    Task.run("leaving the guest %s running".formatted(guest.name()), () -> agent.leaveRunning(guest)));
        }
        try {
            for (Task<?> call : calls) {
                boolean _ = call.join(deadline.left());
            }
        } finally {
            calls.forEach(Task::interrupt);
        }
    }

    @Override
    public void close() {
        loop.close();
        if (watcher != null) {
            watcher.interrupt();
        }
        guests.values().forEach(tasks -> tasks.steps().interrupt());
        fences.values().forEach(PacedTask::interrupt);
        undefining.interrupt();
        follower.close();
        agent.close();
    }
}
