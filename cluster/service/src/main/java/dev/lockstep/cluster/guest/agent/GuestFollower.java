package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.PacedTask;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Runs [GuestState] whenever libvirt changes a file of one of this host's guests, and publishes this host's
/// `Readiness`. It keeps a [TpmGate] for each of them. One thread calls [#check] and [#close], which do not block.
final class GuestFollower implements AutoCloseable {
    private static final long READINESS_NANOS = Duration.ofSeconds(15).toNanos();
    private static final Duration GATE_TIMEOUT = Duration.ofSeconds(10);

    private final GuestHost host;
    private final GuestCatalog catalog;
    private final GuestState state;
    private final Runnable wakeUp;

    /// This host's guests, by name and UUID.
    private final Map<List<String>, Followed> followed =
            new ConcurrentSkipListMap<>(Comparator.comparing(List::toString));

    private final Notifier progress = new Notifier();
    private final PacedTask ungating;
    private final Copy readiness;

    /// Only the task of `readiness` uses it.
    private final HostSurvey survey;

    private List<Object> readinessInputs = List.of();
    private long readinessNanos;
    private boolean hasFormerGates;

    /// @param wakeUp makes the caller run [#check] soon
    GuestFollower(GuestHost host, GuestCatalog catalog, GuestState state, Runnable wakeUp) {
        this.host = host;
        this.catalog = catalog;
        this.state = state;
        this.wakeUp = wakeUp;
        survey = new HostSurvey(host, catalog);
        ungating = new PacedTask("cannot release the TPM of a former guest", wakeUp);
        readiness = new Copy("cannot report which guests this host can start");
    }

    /// Work that is repeated until it has succeeded after the last request for it.
    private final class Copy {
        private final PacedTask task;
        private final AtomicBoolean due = new AtomicBoolean();

        /// The cause of the last failure, once a repetition has failed too; otherwise empty.
        private volatile String error = "";

        private volatile boolean failed;

        private final AtomicLong requests = new AtomicLong();

        /// How many of the requests preceded the last work that has succeeded.
        private volatile long served;

        Copy(String subject) {
            task = new PacedTask(subject, wakeUp);
        }

        /// Any thread may call it.
        void request() {
            requests.incrementAndGet();
            due.set(true);
            wakeUp.run();
        }

        void runIfDue(Task.Action work) {
            if (due.get()) {
                task.offer("", () -> {
                    due.set(false);
                    long requested = requests.get();
                    try {
                        work.run();
                        served = requested;
                        failed = false;
                        error = "";
                        return true;
                    } catch (IOException | RuntimeException e) {
                        due.set(true);
                        error = failed ? String.valueOf(e.getMessage()) : "";
                        failed = true;
                        throw e;
                    } finally {
                        progress.signal();
                    }
                });
            }
        }
    }

    /// A connection to the helper, which answers checks in order.
    private record Connection(Libvirt.Changes changes, AtomicLong checks, AtomicLong answers) {}

    private final class Followed {
        final PacedTask events;
        final Copy definition;
        final Copy firmware;

        /// Repeats a failed switch of the UEFI variables, whose pauses must not delay the copies of their file.
        final Copy nvramSwitch;

        final TpmGate tpm;

        /// Null unless the helper reports changes.
        volatile @Nullable Connection connection;

        /// Whether the last attempt to connect has ended without a report.
        volatile boolean refused;

        /// Whether the definition has been synchronised, which shows that the guest still belongs to this host.
        volatile boolean synced;

        /// The catalog's version at the last check.
        long version;

        Followed(String name) {
            tpm = new TpmGate(name, state, host.libvirt(), progress, wakeUp);
            events = new PacedTask("cannot follow the changes of the guest " + name, wakeUp);
            definition = new Copy("cannot store the definition of the guest " + name);
            firmware = new Copy("cannot store the firmware state of the guest " + name);
            nvramSwitch = new Copy("cannot switch the UEFI variables of the guest " + name);
        }

        void check(ClusterView view, Definition guest) {
            String name = guest.name();
            events.offer("", () -> follow(guest));
            tpm.check(guest);
            LocalState local = LocalState.of(view, name);
            // A disk may be unprotected only because its volume is missing, or still belongs to another guest.
            boolean mayChange = !local.disks().isEmpty() && view.catalog().version() != version;
            version = view.catalog().version();
            if (mayChange || (!definition.task.isBusy() && !local.isAppliedOn(host.name()))) {
                definition.due.set(true);
            }
            if (view.isCurrent()) {
                definition.runIfDue(() -> {
                    state.syncDefinition(name);
                    synced = true;
                    firmware.request();
                });
            }
            if (synced) {
                firmware.runIfDue(() -> {
                    try {
                        if (!nvramSwitch.failed) {
                            state.switchNvram(name);
                        }
                    } catch (IOException _) {
                        nvramSwitch.request();
                    }
                    state.saveFirmware(name);
                });
                nvramSwitch.runIfDue(() -> state.switchNvram(name));
            }
        }

        private boolean follow(Definition guest) throws IOException, InterruptedException {
            try (Libvirt.Changes changes = host.libvirt().follow(guest.uuid(), guest.name())) {
                Connection opened = new Connection(changes, new AtomicLong(), new AtomicLong());
                while (true) {
                    switch (changes.next()) {
                        case DEFINITION -> definition.request();
                        case FIRMWARE -> firmware.request();
                        case CHECKED -> opened.answers().incrementAndGet();
                    }
                    connection = opened;
                    progress.signal();
                }
            } finally {
                refused = connection == null;
                connection = null;
            }
        }

        /// Makes the helper look for changes, and returns whether all that precede this call are stored in time.
        boolean awaitStored(Guest guest, Deadline deadline) throws InterruptedException {
            boolean _ = await(() -> connection != null || refused, deadline);
            Connection asked = connection;
            if (asked == null) {
                return false;
            }
            long check = asked.checks().incrementAndGet();
            try {
                asked.changes().check();
            } catch (IOException _) {
                return false;
            }
            if (!progress.await(() -> asked.answers().get() >= check, deadline.left())) {
                return false;
            }
            long definitions = definition.requests.get();
            long files = firmware.requests.get();
            return await(
                    () -> definition.served >= definitions
                            && firmware.served >= files
                            && nvramSwitch.served >= nvramSwitch.requests.get()
                            && (!guest.hasInstance() || tpm.error().isEmpty()),
                    deadline);
        }

        /// Waits until a condition holds or a copy fails, and returns whether it holds.
        private boolean await(BooleanSupplier condition, Deadline deadline) throws InterruptedException {
            boolean _ = progress.await(() -> condition.getAsBoolean() || isFailing(), deadline.left());
            return condition.getAsBoolean();
        }

        boolean isFailing() {
            return definition.failed
                    || firmware.failed
                    || nvramSwitch.failed
                    || !tpm.error().isEmpty();
        }

        void stop() {
            tpm.stop();
            List.of(events, definition.task, firmware.task, nvramSwitch.task).forEach(PacedTask::interrupt);
        }
    }

    /// Starts the work that is due. Firmware state is copied also while etcd is unavailable.
    void check(ClusterView view) {
        List<Guest> guests = catalog.guests(view);
        Map<List<String>, Followed> gone = new HashMap<>(followed);
        Map<String, String> errors = new TreeMap<>();
        for (Guest guest : guests) {
            if (state.own(view, guest.name()).isPresent()) {
                List<String> key = key(guest);
                Followed one = followed.computeIfAbsent(key, _ -> new Followed(guest.name()));
                gone.remove(key);
                one.check(view, guest.definition());
                Stream.of(
                                one.definition.error,
                                one.firmware.error,
                                one.nvramSwitch.error,
                                guest.hasInstance() ? one.tpm.error() : "")
                        .filter(it -> !it.isEmpty())
                        .forEach(it -> errors.putIfAbsent(guest.name(), it));
            }
        }
        gone.values().forEach(Followed::stop);
        followed.keySet().removeAll(gone.keySet());
        if (view.isCurrent()) {
            ungateFormerGuests(guests);
        }

        List<Object> inputs =
                List.of(guests.stream().map(it -> HostSurvey.inputs(view, it)).toList(), errors);
        long now = Time.nanos();
        if (!guests.isEmpty() && (!inputs.equals(readinessInputs) || now - readinessNanos >= READINESS_NANOS)) {
            readinessInputs = inputs;
            readinessNanos = now;
            readiness.due.set(true);
        }
        if (view.isCurrent()) {
            readiness.runIfDue(() -> survey.publish(guests, errors));
        }
    }

    private static List<String> key(Guest guest) {
        return List.of(guest.name(), guest.definition().uuid());
    }

    /// The TPM of a deposed instance stays gated, because its changes would be lost.
    private void ungateFormerGuests(List<Guest> guests) {
        Set<String> former = new TreeSet<>(host.libvirt().gatedTpms());
        for (Guest guest : guests) {
            Followed one = followed.get(key(guest));
            if (one == null ? guest.request() != Guest.Request.REMOVED : one.tpm.isNeeded()) {
                former.remove(guest.definition().uuid());
            }
        }
        hasFormerGates = !former.isEmpty();
        if (hasFormerGates) {
            ungating.offer(former, () -> {
                for (String uuid : former) {
                    host.libvirt().run(Libvirt.Verb.UNGATE, uuid);
                }
                return false;
            });
        }
    }

    /// Whether [#check] must run again although the cluster may have no guest.
    boolean hasFormerGates() {
        return hasFormerGates;
    }

    /// Waits until the TPM of one of this host's guests is gated. The guest may run although that has failed, which the
    /// status then reports.
    void awaitGate(String name) throws InterruptedException {
        boolean _ = progress.await(
                () -> state.own(catalog.store().view(), name)
                        .map(this::isGateSettled)
                        .orElse(true),
                GATE_TIMEOUT);
    }

    private boolean isGateSettled(Guest guest) {
        Followed one = followed.get(key(guest));
        return one != null && one.tpm.isSettled(guest.definition());
    }

    /// Waits briefly until the changes that were made through libvirt before this call are stored.
    PendingChanges.Report awaitChanges() throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(PendingChanges.WAIT);
        ClusterView view = catalog.store().view();
        // Until libvirt has received the stored definition of a stopped guest, its own does not count.
        List<Guest> guests = catalog.guests(view).stream()
                .filter(it -> state.own(view, it.name()).isPresent())
                .filter(it -> it.hasInstance() || LocalState.of(view, it.name()).isAppliedOn(host.name()))
                .toList();
        List<Boolean> stored = Task.map(guests, it -> awaitStored(it, deadline));
        List<String> unstored = IntStream.range(0, guests.size())
                .filter(it -> !stored.get(it))
                .mapToObj(it -> guests.get(it).name())
                .toList();
        return new PendingChanges.Report(catalog.store().view().catalog().version(), unstored);
    }

    private boolean awaitStored(Guest guest, Deadline deadline) throws InterruptedException {
        boolean _ = progress.await(() -> followed.containsKey(key(guest)), deadline.left());
        Followed one = followed.get(key(guest));
        return one != null && one.awaitStored(guest, deadline);
    }

    @Override
    public void close() {
        ungating.interrupt();
        followed.values().forEach(Followed::stop);
        readiness.task.interrupt();
    }
}
