package dev.lockstep.control.export;

import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.ExportTable.Entry;
import dev.lockstep.export.Endpoint;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.ToIntFunction;
import org.jspecify.annotations.Nullable;

/// The daemon's NBD server, if one is running. It serves the NBD exports of an [ExportTable].
@SuppressWarnings("InvalidBlockTag")
public final class ExportServer implements Exports {
    private final ExportTable table;
    private final ToIntFunction<String> named;

    /// Guards the addition of NBD exports, `running` and the server's settings. Never held while waiting
    /// for clients.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable NbdServer running;
    private volatile List<String> usedObjects = List.of();
    private volatile String notRunning = "NBD server not running";

    /// Creates a server that is not running.
    ///
    /// @param named returns the descriptor of a `getfd` name, or -1
    public ExportServer(ExportTable table, ToIntFunction<String> named) {
        this.table = table;
        this.named = named;
    }

    /// Makes the errors distinguish this server from the one that serves the program's own disks.
    public void markAsSecond() {
        notRunning = "the monitor cannot change or stop the NBD server of the start command. To add an export, first"
                + " start a second server on a new socket:"
                + " `lockstep ctl --monitor ADDRESS nbd-server-start addr.type=unix addr.data.path=SOCKET`";
    }

    @Override
    public Answer resolve(String name) {
        for (Entry entry : entries()) {
            if (!entry.isEnding() && entry.export().name().equals(name)) {
                String suspension = entry.suspension();
                return suspension == null
                        ? new Found(entry.export())
                        : new Refused(NbdProtocol.REP_ERR_POLICY, suspension);
            }
        }
        return Refused.absent(name);
    }

    /// Omits suspended exports, because `qemu-nbd --list` prints nothing if one listed export is refused.
    @Override
    public List<Export> list() {
        return entries().stream()
                .filter(entry -> !entry.isEnding() && entry.suspension() == null)
                .map(Entry::export)
                .toList();
    }

    @Override
    public @Nullable ImageSite site(Export export) {
        return table.site(export);
    }

    private List<Entry> entries() {
        return table.entries(ExportTable.NBD);
    }

    /// Returns the descriptor of a `getfd` name, which the caller then owns, or -1.
    int descriptor(String name) {
        return named.applyAsInt(name);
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

    /// Fails if the server is not running, or if an export ID or name is already in use.
    void checkFree(String id, String name) throws QmpException {
        if (running == null) {
            throw new QmpException(notRunning);
        }
        table.checkFree(id);
        if (entries().stream().anyMatch(entry -> entry.export().name().equals(name))) {
            throw new QmpException("NBD server already has export named '%s'".formatted(name));
        }
    }

    /// Adds an export.
    ///
    /// @param bitmaps stay in use until the export is removed
    void add(Entry entry, List<DirtyBitmap> bitmaps) throws QmpException {
        lock.lock();
        try {
            checkFree(entry.id(), entry.export().name());
            table.add(entry, new Connections(entry.export()), bitmaps);
        } finally {
            lock.unlock();
        }
        NbdServer server = running;
        if (server != null) {
            server.warnIfExposed();
        }
    }

    /// The connections to one export.
    private final class Connections implements Endpoint {
        private final Export export;

        Connections(Export export) {
            this.export = export;
        }

        @Override
        public boolean hasClients() {
            NbdServer server = running;
            return server != null
                    && server.exportsInUse().stream()
                            .anyMatch(used -> used.name().equals(export.name()));
        }

        @Override
        public Set<Integer> clientProcesses() {
            NbdServer server = running;
            return server == null
                    ? Set.of()
                    : server.clientProcesses(used -> used.name().equals(export.name()));
        }

        @Override
        public void hangUp() throws InterruptedException {
            NbdServer server = running;
            if (server != null) {
                server.hangUp(export);
            }
        }

        @Override
        public void close() throws InterruptedException {
            NbdServer server = running;
            if (server != null) {
                server.closeConnections(export);
            }
        }
    }

    /// Completes the requests in flight, removes all NBD exports and stops listening.
    public void stop() throws QmpException {
        detach().close();
    }

    /// Removes all NBD exports, and returns the server for the caller to close.
    private NbdServer detach() throws QmpException {
        NbdServer server;
        List<Entry> ending;
        lock.lock();
        try {
            server = running;
            if (server == null) {
                throw new QmpException(notRunning);
            }
            running = null;
            usedObjects = List.of();
            ending = entries();
            ending.forEach(Entry::beginEnding);
        } finally {
            lock.unlock();
        }
        server.finishConnections();
        try {
            table.endEach(ending);
        } catch (RuntimeException e) {
            server.close();
            throw e;
        }
        return server;
    }

    /// Removes all NBD exports at shutdown. The socket file stays, as qemu-storage-daemon's does.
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
}
