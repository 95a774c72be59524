package dev.lockstep.control.lookup;

import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.ToIntFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The daemon's NBD server, if one is running, and its exports.
///
/// @hidden
@SuppressWarnings("InvalidBlockTag")
public final class ExportServer implements Exports {
    private static final long HANG_UP_NANOS = 250_000_000;
    private static final long LOOK_NANOS = 5_000_000;

    private final Graph graph;
    private final Consumer<String> deleted;
    private final ToIntFunction<String> named;

    /// Guards changes of `entries`, `running` and the server's settings. Never held while waiting
    /// for clients.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Entry> entries = new CopyOnWriteArrayList<>();

    /// Exports of other servers, which commands report but do not change.
    private final List<Entry> foreign = new CopyOnWriteArrayList<>();

    private volatile @Nullable NbdServer running;
    private volatile List<String> usedObjects = List.of();

    /// One export.
    public static final class Entry {
        private final String id;
        private final Gate edge;
        private final Export export;
        private final List<DirtyBitmap> bitmaps;
        private volatile boolean ending;

        private Entry(String id, Gate edge, Export export, List<DirtyBitmap> bitmaps) {
            this.id = id;
            this.edge = edge;
            this.export = export;
            this.bitmaps = List.copyOf(bitmaps);
        }

        public String id() {
            return id;
        }

        /// Returns the edge for its requests.
        public Gate edge() {
            return edge;
        }

        /// Returns the statistics of its clients' requests.
        public RequestStatistics statistics() {
            return export.statistics();
        }

        /// Returns whether it rejects new clients and is waiting for its last requests.
        public boolean isEnding() {
            return ending;
        }
    }

    /// Creates an empty export table without a server.
    ///
    /// @param deleted receives the ID of each removed export
    /// @param named returns the descriptor of a `getfd` name, or -1
    public ExportServer(Graph graph, Consumer<String> deleted, ToIntFunction<String> named) {
        this.graph = graph;
        this.named = named;
        this.deleted = deleted;
    }

    @Override
    public Answer resolve(String name) {
        for (Entry entry : entries) {
            if (!entry.ending && entry.export.name().equals(name)) {
                return new Found(entry.export);
            }
        }
        return Refused.absent(name);
    }

    @Override
    public List<Export> list() {
        return entries.stream()
                .filter(entry -> !entry.ending)
                .map(entry -> entry.export)
                .toList();
    }

    /// All exports, those of other servers first.
    public List<Entry> entries() {
        return Stream.concat(foreign.stream(), entries.stream()).toList();
    }

    /// Adds an export of another server to the list.
    public void list(String id, Gate edge, Export export) {
        foreign.add(new Entry(id, edge, export, List.of()));
    }

    /// Removes an export of another server from the list.
    public void unlist(String id) {
        foreign.removeIf(entry -> entry.id.equals(id));
    }

    /// The export of this id, or null.
    @Nullable
    public Entry find(String id) {
        return entries().stream()
                .filter(entry -> entry.id.equals(id))
                .findFirst()
                .orElse(null);
    }

    /// Returns whether the running server uses an object.
    public boolean mentions(String object) {
        return usedObjects.contains(object);
    }

    /// Makes a new server listen.
    public interface Binding {
        /// Binds or adopts a listening socket.
        ///
        /// @param named returns the descriptor of a `getfd` name, or -1
        void bind(NbdServer server, ToIntFunction<String> named) throws IOException;
    }

    /// Starts the server.
    ///
    /// @param objects the IDs of the objects that its options refer to
    public void start(ServerOptions options, List<String> objects, Binding binding) throws IOException {
        lock.lock();
        try {
            if (running != null) {
                throw new QmpException("NBD server already running");
            }
            NbdServer server = NbdServer.start(this, options);
            boolean listening = false;
            try {
                binding.bind(server, named);
                listening = true;
            } finally {
                if (!listening) {
                    server.closeNow();
                }
            }
            running = server;
            usedObjects = objects;
        } finally {
            lock.unlock();
        }
    }

    /// Fails if an export ID or name is already in use.
    public void checkFree(String id, String name) throws QmpException {
        if (running == null) {
            throw new QmpException("NBD server not running");
        }
        if (find(id) != null) {
            throw new QmpException("Block export id '%s' is already in use".formatted(id));
        }
        for (Entry entry : entries) {
            if (entry.export.name().equals(name)) {
                throw new QmpException("NBD server already has export named '%s'".formatted(name));
            }
        }
    }

    /// Adds an export.
    ///
    /// @param bitmaps stay in use until the export is removed
    public void add(String id, Gate edge, Export export, List<DirtyBitmap> bitmaps) throws QmpException {
        lock.lock();
        try {
            checkFree(id, export.name());
            entries.add(new Entry(id, edge, export, bitmaps));
        } finally {
            lock.unlock();
        }
    }

    /// Removes an export.
    ///
    /// @param hard whether to disconnect its clients. The call then returns at once, and the export
    ///     is removed when their last requests have completed
    public void remove(String id, boolean hard) throws IOException, InterruptedException {
        Entry entry = present(id);
        if (!hard && keepsClients(entry)) {
            throw new QmpException("export '%s' still in use".formatted(id));
        }
        lock.lock();
        try {
            entry = present(id);
            entry.ending = true;
        } finally {
            lock.unlock();
        }
        Entry ending = entry;
        NbdServer server = running;
        if (server != null && hasClients(entry)) {
            server.hangUp(entry.export);
            Thread.ofVirtual().name("end of export " + id).start(() -> endQuietly(ending));
        } else {
            end(entry);
        }
    }

    private Entry present(String id) throws QmpException {
        Entry entry = find(id);
        if (entry == null || entry.ending) {
            throw new QmpException("Export '%s' is not found".formatted(id));
        }
        if (foreign.contains(entry)) {
            throw new QmpException(
                    "Export '%s' cannot be removed: it does not belong to the daemon's NBD server".formatted(id));
        }
        return entry;
    }

    /// Returns whether clients remain connected. Waits briefly, because a disconnect is noticed
    /// with a delay.
    private boolean keepsClients(Entry entry) {
        long deadline = System.nanoTime() + HANG_UP_NANOS;
        while (hasClients(entry) && System.nanoTime() < deadline) {
            LockSupport.parkNanos(LOOK_NANOS);
        }
        return hasClients(entry);
    }

    private boolean hasClients(Entry entry) {
        NbdServer server = running;
        return server != null
                && server.connections().stream()
                        .anyMatch(client -> entry.export.name().equals(client.export()));
    }

    private void endQuietly(Entry entry) {
        try {
            end(entry);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void end(Entry entry) throws InterruptedException {
        NbdServer server = running;
        if (server != null) {
            server.closeConnections(entry.export);
        }
        forget(entry);
    }

    /// Completes the requests in flight, removes all exports and stops listening.
    public void stop() throws QmpException {
        detach().close();
    }

    /// Removes all exports, and returns the server for the caller to close.
    private NbdServer detach() throws QmpException {
        NbdServer server;
        lock.lock();
        try {
            server = running;
            if (server == null) {
                throw new QmpException("NBD server not running");
            }
            running = null;
            usedObjects = List.of();
            entries.forEach(entry -> entry.ending = true);
        } finally {
            lock.unlock();
        }
        server.finishConnections();
        for (Entry entry : entries) {
            forget(entry);
        }
        return server;
    }

    /// Removes all exports at shutdown. The socket file stays, as qemu-storage-daemon's does.
    ///
    /// @return the server, whose threads end when the caller closes it; null if none was running
    @Nullable
    public NbdServer shutDown() throws QmpException {
        NbdServer server = running;
        if (server == null) {
            return null;
        }
        server.leaveSocketFiles();
        return detach();
    }

    private void forget(Entry entry) {
        if (entries.remove(entry)) {
            entry.bitmaps.forEach(DirtyBitmap::release);
            graph.disconnect(entry.edge);
            deleted.accept(entry.id);
        }
    }
}
