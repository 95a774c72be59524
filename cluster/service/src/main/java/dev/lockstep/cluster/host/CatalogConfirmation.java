package dev.lockstep.cluster.host;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogFault;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.host.HostCalls.CatalogCopy;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.List;
import java.util.Map;

/// Keeps a host without a saved catalog from continuing the one in etcd, until another host has confirmed it. Such a
/// host cannot notice by itself that etcd has been restored from a snapshot. Thread-safe.
public final class CatalogConfirmation {
    private final LocalHost host;
    private volatile boolean confirmed;

    CatalogConfirmation(LocalHost host) {
        this.host = host;
    }

    /// Returns the command that gives other hosts this host's catalog, which is empty until it has been confirmed.
    public Command<?> command() {
        return HostCalls.CATALOG.serve(_ -> {
            boolean poolUnread = !host.pool().isPresent();
            return new CatalogCopy(isConfirmed() ? host.view().catalog().entries("") : Map.of(), poolUnread);
        });
    }

    private boolean isConfirmed() {
        return confirmed || host.pool().isAccepted();
    }

    /// Accepts the catalog in etcd without asking other hosts.
    public void waive() {
        confirmed = true;
    }

    /// Asks the other hosts, unless the catalog has been confirmed before.
    ///
    /// @throws IOException if one has a newer catalog, or if this host has lost its own and no other offers one
    void require() throws IOException, InterruptedException {
        if (isConfirmed()) {
            return;
        }
        List<HostRecord> others = host.view().catalog().presentHosts(it -> !it.equals(host.name()));
        Map<String, CatalogCopy> replies = host.peers().gather(others, HostCalls.CATALOG, Call.NOTHING);
        List<Catalog> copies = replies.values().stream()
                .map(it -> Catalog.of(it.entries()))
                .filter(it -> it.version() > 0)
                .toList();
        // Another host may have seen a change before this one.
        Catalog stored = host.store().refresh().catalog();
        if (!copies.stream().allMatch(stored::follows)) {
            throw fault("etcd has lost data (another host has a newer catalog)", false);
        }
        // A new host may be the replacement for all the others.
        if (copies.isEmpty()
                && !stored.presentNames(host.name()::equals).isEmpty()
                && !stored.presentNames(it -> !it.equals(host.name())
                                && (!replies.containsKey(it) || replies.get(it).poolUnread()))
                        .isEmpty()) {
            throw fault(
                    "this host has no saved catalog, and no other host confirms that the one in etcd is the newest",
                    true);
        }
        confirmed = stored.version() > 0;
    }

    private static CatalogFault fault(String cause, boolean force) {
        Advice recover = Advice.to(Action.RECOVER_CLUSTER).withForce(force).withLoss(force);
        String first = force ? "start another host, or if all are lost, " : "";
        return new CatalogFault(Note.of(cause).withRemedy(first + "run " + recover.command(), List.of(recover)));
    }
}
