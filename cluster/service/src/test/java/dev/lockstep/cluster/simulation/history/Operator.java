package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Runs commands and clients on any host, and makes the random choices of a history.
///
/// @param lastHost the name of the host on which the last command has begun
record Operator(Site site, Ledger ledger, AtomicReference<String> lastHost) {
    static final long VOLUME_BYTES = 1 << 20;

    /// After this time the operator interrupts a command.
    private static final Duration COMMAND_TIMEOUT = Duration.ofSeconds(100);

    private static final Duration CLIENT_TIMEOUT = Duration.ofSeconds(10);

    interface Session {
        void run(ClusterClient client) throws IOException, InterruptedException;
    }

    interface Use {
        void run(BlockDevice device) throws IOException;
    }

    Operator(Site site, Ledger ledger) {
        this(site, ledger, new AtomicReference<>(""));
    }

    /// Polls a condition, and returns whether it has held within some seconds.
    static boolean within(int seconds, Task.Work<Boolean> condition) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofSeconds(seconds));
        while (!condition.run()) {
            if (!deadline.pause(Duration.ofSeconds(1))) {
                return false;
            }
        }
        return true;
    }

    int below(int bound) {
        return Simulator.current().random().nextInt(bound);
    }

    boolean oneIn(int count) {
        return below(count) == 0;
    }

    /// Returns any of some items.
    ///
    /// @throws IOException if there is none, which ends the move
    <T> T any(Collection<T> items) throws IOException {
        if (items.isEmpty()) {
            throw new Move.Impossible();
        }
        return List.copyOf(items).get(below(items.size()));
    }

    /// Returns any of some items, after it has created one if there is none.
    <T> T anyOrCreate(Task.Work<List<T>> items, Task.Action creation) throws IOException, InterruptedException {
        if (items.run().isEmpty()) {
            creation.run();
        }
        return any(items.run());
    }

    SimulatedHost anyHost() throws IOException {
        return any(site.hosts());
    }

    /// Returns a host whose service runs, and that has not been removed.
    SimulatedHost runningHost() throws IOException {
        return any(runningHosts());
    }

    List<SimulatedHost> runningHosts() {
        return site.hosts().stream()
                .filter(it -> it.isServing()
                        && !(ledger.catalog().hosts().containsKey(it.name())
                                && ledger.view().isRemoved(it.name())))
                .toList();
    }

    @SuppressWarnings("AnnotateFormatMethod") // The annotation's library is not a dependency.
    void log(String format, Object... arguments) {
        Simulator.current().log(format.formatted(arguments));
    }

    /// Runs one command on any host.
    <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        SimulatedHost host = runningHost();
        log("on %s: %s %s", host.name(), call.name(), arguments);
        lastHost.set(host.name());
        try (ClusterClient client = host.client()) {
            return client.call(call.within(COMMAND_TIMEOUT), arguments);
        }
    }

    /// Runs a command of several steps on any host.
    void run(String description, Session session) throws IOException, InterruptedException {
        run(runningHost(), description, session);
    }

    void run(SimulatedHost host, String description, Session session) throws IOException, InterruptedException {
        log("on %s: %s", host.name(), description);
        lastHost.set(host.name());
        SimulatedProcess process = Simulator.current().process("command");
        AtomicReference<@Nullable Task<Boolean>> task = new AtomicReference<>();
        Notifier started = new Notifier();
        process.start("main", () -> {
            task.set(Task.start("command", () -> {
                try (ClusterClient client = host.client()) {
                    session.run(client);
                    return true;
                }
            }));
            started.signal();
        });
        try {
            boolean _ = started.await(() -> task.get() != null, Time.UNLIMITED);
            boolean _ = Objects.requireNonNull(task.get()).await(COMMAND_TIMEOUT, "the operator has interrupted it");
        } finally {
            process.kill();
        }
    }

    ClusterStatus status() throws IOException, InterruptedException {
        return status(runningHost());
    }

    static ClusterStatus status(SimulatedHost host) throws IOException, InterruptedException {
        try (ClusterClient client = host.client()) {
            return client.status();
        }
    }

    /// Checks the effect of a command that has succeeded.
    void expect(String effect, Predicate<Catalog> condition) throws IOException, InterruptedException {
        Invariant.EFFECT.require(
                condition.test(ledger.refresh().catalog()), "the command has succeeded, but not %s", effect);
    }

    /// Connects a client to an export on a host that has the same volume under its name as the operator.
    void use(VolumeRecord volume, String export, Predicate<Catalog> known, Use use) throws IOException {
        SimulatedHost host = runningHost();
        log("on %s: a client of %s", host.name(), export);
        BooleanSupplier agrees = () -> host.catalog().current(volume).isPresent() && known.test(host.catalog());
        if (!agrees.getAsBoolean()) {
            throw new IOException("the host does not know it");
        }
        RemoteOptions options =
                RemoteOptions.of(new NbdUri(Site.EXPORT, export)).withDeadlines(CLIENT_TIMEOUT, CLIENT_TIMEOUT);
        try (BlockDevice device = host.network().open(options)) {
            if (!agrees.getAsBoolean()) {
                throw new IOException("the host no longer knows it");
            }
            // A guest's volume holds requests for as long as it has no primary, so the operator must give up.
            Simulator.Timer givingUp = Simulator.current().after(Duration.ofMinutes(5), () -> disconnect(device));
            try {
                use.run(device);
            } finally {
                givingUp.cancel();
            }
        }
    }

    static void disconnect(BlockDevice client) {
        try {
            client.close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    void check(VolumeRecord volume) throws IOException {
        use(
                volume,
                volume.name(),
                _ -> true,
                device -> ledger.of(volume).contents.check(device, volume.name()));
    }

    void check(Snapshot snapshot) throws IOException {
        VolumeRecord volume = new SnapshotIndex(ledger.catalog()).requireVolume(snapshot);
        use(
                volume,
                snapshot.fullName(),
                catalog ->
                        new SnapshotIndex(catalog).find(volume, snapshot.name()).equals(Optional.of(snapshot)),
                device -> ledger.of(snapshot).contents.check(device, snapshot.fullName()));
    }
}
