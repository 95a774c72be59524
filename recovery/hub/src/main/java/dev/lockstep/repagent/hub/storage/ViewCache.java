package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.IoCall;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.nbd.Export;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The open views of a machine's recovery points, created on demand. Clients that request the same export name at
/// about the same time get the same recovery point.
public final class ViewCache {
    private static final Logger LOG = LoggerFactory.getLogger(ViewCache.class);

    /// How long an unused view stays open. A client whose connection was cut can reconnect within this time and
    /// continue to read the same recovery point.
    private static final Duration UNUSED_MAX = Duration.ofSeconds(30);

    /// After this time a new client gets a new view, unless the old one is in use or a client of it may
    /// reconnect.
    private static final Duration SHARED_MAX = Duration.ofSeconds(2);

    /// An open view.
    ///
    /// @param used when a client was last seen; `Instant.MIN` if there was none
    /// @param cut when a connection last ended without `NBD_CMD_DISC`; `Instant.MIN` if none did
    private record View(PointInTimeView disk, Export export, Instant made, Instant asked, Instant used, Instant cut) {
        private View seen(Instant now) {
            return new View(disk, export, made, asked, now, cut);
        }

        private boolean isUnusedSince(Instant limit) {
            return asked.isBefore(limit) && used.isBefore(limit);
        }
    }

    /// Guards `views`.
    private final ReentrantLock lock = new ReentrantLock();

    private final Map<String, View> views = new HashMap<>();
    private final InstantSource clock;

    public ViewCache(InstantSource clock) {
        this.clock = clock;
    }

    /// Returns the export for a name, opening a view if necessary.
    public Export get(String name, ExportClients clients, IoCall<PointInTimeView, IOException> factory)
            throws IOException {
        lock.lock();
        try {
            Instant now = clock.instant();
            View known = views.get(name);
            if (known != null
                    && known.made.isBefore(now.minus(SHARED_MAX))
                    && known.cut.isBefore(now.minus(UNUSED_MAX))
                    && !clients.hasClients(known.export)) {
                retire(name);
                known = null;
            }
            if (known == null) {
                PointInTimeView disk = factory.run();
                known = new View(
                        disk, new Export(name, disk.description(), new Gate(disk)), now, now, Instant.MIN, Instant.MIN);
            }
            views.put(name, new View(known.disk, known.export, known.made, now, known.used, known.cut));
            return known.export;
        } finally {
            lock.unlock();
        }
    }

    /// Gives later clients of a name a new view. A client may be about to use the old one, so it stays open a while.
    public void retire(String name) {
        lock.lock();
        try {
            View old = views.remove(name);
            if (old != null) {
                views.put("%s of %s".formatted(name, old.made), old);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Keeps a view for a client whose connection was cut, so that it continues on the same recovery point.
    public void connectionCut(Export export) {
        Instant now = clock.instant();
        lock.lock();
        try {
            views.computeIfPresent(
                    export.name(), (_, view) -> new View(view.disk, view.export, view.made, view.asked, now, now));
        } finally {
            lock.unlock();
        }
    }

    /// Closes the views that are no longer used.
    ///
    /// @param used the names of the exports that have clients
    /// @param isUrgent whether the journal needs their space, so that only a client that was cut off is waited for
    public void sweep(Set<String> used, boolean isUrgent) {
        Instant now = clock.instant();
        Instant limit = now.minus(isUrgent ? SHARED_MAX : UNUSED_MAX);
        lock.lock();
        try {
            views.replaceAll((_, view) -> used.contains(view.export.name()) ? view.seen(now) : view);
            views.entrySet().removeIf(view -> {
                boolean isUnused = view.getValue().isUnusedSince(limit)
                        && view.getValue().cut.isBefore(now.minus(UNUSED_MAX));
                if (isUnused) {
                    LOG.debug("{} is closed", view.getKey());
                    view.getValue().disk.close();
                }
                return isUnused;
            });
        } finally {
            lock.unlock();
        }
    }
}
