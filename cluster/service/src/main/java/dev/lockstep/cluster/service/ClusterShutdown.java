package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.Stopped;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.cluster.volume.replica.VolumeWorkers;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.CountDownLatch;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The host's part of `cluster shutdown`: it stores and ends the [ShutdownRecord], and stops the services.
/// Thread-safe.
final class ClusterShutdown implements AutoCloseable {
    private static final Call<Nothing, Nothing> STOP = Call.internal(
                    "x-host-stop", "Stops this host's volumes, and ends its service.", Nothing.class, Nothing.class)
            .within(Duration.ofMinutes(2));

    /// Lets the reply to the last command leave the process.
    private static final Duration EXIT_DELAY = Duration.ofMillis(300);

    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.cluster");

    private final LocalHost host;
    private final VolumeWorkers workers;
    private final Loop loop = new Loop("shutdown", this::endEarlierShutdown);
    private final CountDownLatch exit = new CountDownLatch(1);
    private volatile boolean exiting;

    /// Whether the catalog's record, if any, was stored before this service started. Used only by the loop.
    private boolean isEarlier = true;

    ClusterShutdown(LocalHost host, VolumeWorkers workers) {
        this.host = host;
        this.workers = workers;
    }

    void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    List<Command<?>> commands() {
        return List.of(
                ClusterCalls.SHUTDOWN.perform(this::begin),
                ClusterCalls.CANCEL_SHUTDOWN.perform(_ -> {
                    ClusterView _ = host.store().update(_ -> new CatalogEdit().delete(ShutdownRecord.KEY));
                }),
                ClusterCalls.STOP.serve(_ -> stopAll()),
                STOP.perform(_ -> {
                    try {
                        stopVolumes();
                    } finally {
                        exit.countDown();
                    }
                }));
    }

    private void begin(ClusterCalls.Shutdown request) throws IOException, InterruptedException {
        try {
            ClusterView _ = host.store()
                    .update(view -> new CatalogEdit()
                            .put(
                                    ShutdownRecord.KEY,
                                    new ShutdownRecord(view.online().keySet(), request.force())));
        } catch (IOException e) {
            throw new IOException("cannot shut down the cluster: " + e.getMessage(), e);
        }
    }

    /// Takes this host out of a record from before its start, and deletes that record when the other hosts have
    /// restarted or are off. A single host that restarts during a shutdown therefore starts no guest.
    private Duration endEarlierShutdown() throws IOException, InterruptedException {
        ClusterView view = host.view();
        if (view.isCurrent() && host.isMember(view)) {
            if (!afterRestart(view).changes().isEmpty()) {
                ClusterView _ = host.store().update(this::afterRestart);
            }
            isEarlier = false;
        }
        return Loop.UNTIL_WOKEN;
    }

    private CatalogEdit afterRestart(ClusterView view) {
        CatalogEdit edit = new CatalogEdit();
        ShutdownRecord.of(view.catalog()).ifPresent(record -> {
            Set<String> pending = new HashSet<>(record.hosts());
            boolean restarted = isEarlier && pending.remove(host.name());
            if (!pending.contains(host.name()) && pending.stream().noneMatch(view::isOnline)) {
                edit.delete(ShutdownRecord.KEY);
            } else if (restarted) {
                edit.put(ShutdownRecord.KEY, new ShutdownRecord(pending, record.force()));
            }
        });
        return edit;
    }

    private Stopped stopAll() throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        if (ShutdownRecord.of(view.catalog()).isEmpty()) {
            throw new IOException("cannot stop the cluster: the shutdown was cancelled");
        }
        SortedMap<String, String> results = new TreeMap<>();
        Task.map(view.catalog().presentHosts(), it -> Map.entry(it.name(), stop(it.name(), view.isOnline(it.name()))))
                .forEach(it -> results.put(it.getKey(), it.getValue()));
        exit.countDown();
        return new Stopped(results);
    }

    private String stop(String name, boolean wasOnline) {
        try {
            if (name.equals(host.name())) {
                stopVolumes();
            } else if (wasOnline) {
                Nothing _ = host.peers().call(name, STOP, Call.NOTHING);
                // The lease ends last, so a start of that service will now find it stopping.
                boolean _ = host.store().await(view -> !view.isOnline(name), LocalHost.REGISTRATION_TIMEOUT);
            } else {
                return Stopped.OFFLINE;
            }
            return Stopped.STOPPED;
        } catch (IOException | InterruptedException e) {
            return String.valueOf(e.getMessage());
        }
    }

    private void stopVolumes() throws IOException {
        LOG.info("stopping for `cluster shutdown`");
        exiting = true;
        loop.stop();
        workers.close();
        host.nodes().detachAll();
    }

    boolean isExiting() {
        return exiting;
    }

    void awaitExit() throws InterruptedException {
        exit.await();
        Time.sleep(EXIT_DELAY);
    }

    @Override
    public void close() {
        loop.stop();
    }
}
