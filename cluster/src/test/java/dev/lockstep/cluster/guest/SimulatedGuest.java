package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.guest.GuestRules.Action;
import dev.lockstep.cluster.guest.GuestRules.Command;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/// One guest with two volumes on simulated hosts that follow [GuestRules].
///
/// A host reads the record, observes its instance, acts and stores the result in separate steps, between which
/// anything can happen. Each running instance writes wherever the fence lets it, even across a partition, and
/// checks that no other instance has written since it started.
final class SimulatedGuest {
    static final int RESTART_AFTER_SECONDS = 10;

    private static final List<String> VOLUMES = List.of("system", "data");
    private static final Duration TICK = Duration.ofMillis(500);
    private static final long MEMORY = 1 << 30;

    final List<Host> hosts;
    final Set<String> drained = new HashSet<>();
    final Set<String> rivalHosts = new HashSet<>();
    final Map<String, Integer> missingReplicas = new HashMap<>();
    Shutdown shutdown = Shutdown.NONE;

    /// Whether writes fail with `ENOSPC`.
    boolean full;

    /// Whether replies are lost and migrations fail at random.
    boolean unreliable;

    /// The volumes that have no primary.
    final Set<String> unavailable = new HashSet<>();

    Guest record;
    int boots;
    int migrations;

    private final Random random;
    private final Map<String, Set<String>> writers = new HashMap<>();
    private final Map<String, Integer> writes = new HashMap<>();
    private final Map<String, Runnable> confirmations = new HashMap<>();
    private long revision;
    private long nowNanos;

    SimulatedGuest(int hostCount, Random random) {
        this.random = random;
        hosts = IntStream.range(0, hostCount).mapToObj(i -> new Host("h" + i)).toList();
        VOLUMES.forEach(volume -> writes.put(volume, 0));
        record = Guest.added(
                new Definition("vm" + random.nextInt(), "", "", MEMORY, Set.copyOf(VOLUMES), RESTART_AFTER_SECONDS),
                "h0");
    }

    Host host(String name) {
        return hosts.stream().filter(host -> host.name.equals(name)).findFirst().orElseThrow();
    }

    /// Returns the hosts that have a QEMU process.
    List<Host> active() {
        return hosts.stream().filter(host -> host.instance.isActive()).toList();
    }

    void change(UnaryOperator<Guest> edit) {
        store(revision, edit.apply(record));
    }

    private void store(long expected, Guest next) {
        if (expected == revision && !next.equals(record)) {
            record = next;
            revision++;
        }
    }

    void run(int seconds) {
        for (long i = 0; i < Duration.ofSeconds(seconds).dividedBy(TICK); i++) {
            tick();
        }
    }

    void tick() {
        nowNanos += TICK.toNanos();
        for (int i = 0; i < 4 * hosts.size(); i++) {
            hosts.get(random.nextInt(hosts.size())).step();
            if (random.nextInt(3) == 0) {
                fence(VOLUMES.get(random.nextInt(VOLUMES.size())));
            }
            write();
        }
    }

    /// Takes one step of a volume's primary, which sets the writers and confirms them later.
    private void fence(String volume) {
        Runnable confirmation = confirmations.remove(volume);
        if (confirmation != null) {
            confirmation.run();
        } else if (!unavailable.contains(volume)) {
            Guest read = record;
            long readRevision = revision;
            writers.put(volume, read.writers());
            confirmations.put(volume, () -> store(readRevision, read.fenceConfirmed(volume)));
        }
    }

    private void write() {
        Set<String> writing = new HashSet<>();
        for (Host host : hosts) {
            if (host.instance == Instance.RUNNING && (full || host.lostWrites)) {
                host.instance = full ? Instance.NO_SPACE : Instance.IO_ERROR;
            }
            for (String volume : VOLUMES) {
                Set<String> allowed = writers.getOrDefault(volume, Set.of());
                if (host.instance == Instance.RUNNING && (allowed.isEmpty() || allowed.contains(host.name))) {
                    assertEquals(writes.get(volume), host.memory.get(volume), "an outdated instance has written");
                    host.memory.put(volume, writes.merge(volume, 1, Integer::sum));
                    writing.add(host.name);
                }
            }
        }
        assertTrue(writing.size() <= 1, () -> "two instances can write: " + writing);
    }

    final class Host {
        final String name;
        Instance instance = Instance.OFF;

        /// Whether the service runs and reaches the catalog.
        boolean connected = true;

        /// Whether the service is suspended between two steps.
        boolean frozen;

        /// Whether the host refuses connections, because its service was stopped.
        boolean answers;

        /// Whether a volume lacks writes of this host's instance.
        boolean lostWrites;

        boolean startFails;
        long freeBytes = MEMORY;

        private final VacancyTimer timer = new VacancyTimer();
        private final Deque<Runnable> steps = new ArrayDeque<>();
        private Map<String, Integer> memory = new HashMap<>();

        Host(String name) {
            this.name = name;
        }

        void killService() {
            connected = false;
            steps.clear();
        }

        void stopService() {
            if (connected
                    && instance.isActive()
                    && record.host().equals(name)
                    && record.phase() == Guest.Phase.RUNNING
                    && !record.condition().forcesRestart()) {
                change(it -> it.in(Guest.Condition.SERVICE_STOPPED).withHistories(Map.of("data", "1")));
            }
            killService();
            answers = true;
            instance = instance == Instance.RUNNING ? Instance.IO_ERROR : instance;
        }

        private Storage storage() {
            return lostWrites ? Storage.WRITES_LOST : unavailable.isEmpty() ? Storage.SERVING : Storage.UNAVAILABLE;
        }

        void cutPower() {
            killService();
            answers = false;
            lostWrites = false;
            instance = Instance.OFF;
        }

        void recover() {
            connected = true;
            answers = false;
            frozen = false;
        }

        private void step() {
            if (frozen) {
                return;
            }
            if (!steps.isEmpty()) {
                steps.remove().run();
            } else if (connected) {
                decide();
            } else {
                timer.reset();
            }
        }

        private void decide() {
            Guest read = record;
            long readRevision = revision;
            Set<String> up = hosts.stream()
                    .filter(host -> host.connected && !host.frozen)
                    .map(host -> host.name)
                    .collect(Collectors.toSet());
            GuestRules.Hosts view = new GuestRules.Hosts(name, up, Set.copyOf(drained));
            GuestContext context = new GuestContext(
                    storage(),
                    shutdown,
                    host(read.host()).answers,
                    Set.of(),
                    Set.copyOf(rivalHosts),
                    rivalHosts.contains(read.host()),
                    Map.copyOf(missingReplicas));
            Duration vacant = timer.observe(read, view, context, nowNanos);
            steps.add(() -> GuestRules.decide(read, view, context, instance, vacant, freeBytes)
                    .ifPresent(action -> steps.add(() -> {
                        Guest next = carryOut(action, read);
                        steps.add(() -> {
                            if (connected && !(unreliable && random.nextInt(8) == 0)) {
                                store(readRevision, next);
                            }
                        });
                    })));
        }

        private Guest carryOut(Action action, Guest guest) {
            return switch (action) {
                case GuestRules.Store(Guest next) -> next;
                case Command.START -> start(guest);
                case Command.MIGRATE -> migrate(guest);
                case Command.DISCARD -> {
                    instance = Instance.OFF;
                    yield guest.discardedOn(name);
                }
                case Command.RESUME -> {
                    instance = instance.isActive() ? Instance.RUNNING : instance;
                    yield guest.phase() == Guest.Phase.RESUMING ? guest.running() : guest;
                }
                case Command.SHUT_DOWN, Command.DESTROY -> {
                    boolean ends = action == Command.DESTROY ? instance.isActive() : instance == Instance.RUNNING;
                    instance = ends ? Instance.SHUT_DOWN : instance;
                    yield guest;
                }
            };
        }

        private Guest start(Guest guest) {
            if (startFails || instance.isActive()) {
                return guest.startFailed("libvirt has failed");
            }
            instance = Instance.RUNNING;
            lostWrites = false;
            memory = new HashMap<>(writes);
            boots++;
            return guest.running();
        }

        private Guest migrate(Guest guest) {
            Host destination = host(guest.destination());
            boolean expected = destination.connected && record.writers().contains(destination.name);
            if (!instance.isActive() || !expected || destination.instance.isActive() || destination.startFails) {
                return guest.migrationAborted("libvirt has failed");
            }
            destination.instance = Instance.PAUSED;
            destination.lostWrites = false;
            destination.memory = new HashMap<>(memory);
            // If the last reply is lost, libvirt resumes the source although the destination is complete.
            if (unreliable && random.nextInt(3) == 0) {
                return guest.migrationAborted("the connection was lost");
            }
            instance = Instance.MIGRATED;
            migrations++;
            return GuestRules.migrated(guest, storage());
        }

        @Override
        public String toString() {
            return name + " " + instance;
        }
    }
}
