package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.OpenChild;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A child of a [QuorumHistory]: a name, and the storage that is found under it. An export has a real server on a Unix
/// socket, which the quorum reaches through the real client.
final class HistoryChild {
    enum Kind {
        FILE,
        /// A block device with an identity.
        DEVICE,
        /// An export whose server keeps the state file, and reports the identity.
        EXPORT,
        /// An export of another NBD server, which only its name identifies.
        FOREIGN_EXPORT;

        boolean isRemote() {
            return this == EXPORT || this == FOREIGN_EXPORT;
        }
    }

    final Kind kind;
    volatile HistoryStorage storage;

    /// A planted false alarm, with which every opening fails; normally null.
    volatile @Nullable String refusal;

    private final Path stem;
    private final Duration reconnectDelay;
    private final Supplier<Duration> writerTimeout;
    private final AtomicInteger openings = new AtomicInteger();
    private volatile Path path;
    private volatile boolean isReachable;
    private Path ownPath;
    private int renames;
    private @Nullable NbdServer server;

    /// Creates a detached child.
    ///
    /// @param reconnectDelay zero if the client does not reconnect by itself
    HistoryChild(
            Kind kind, Path path, HistoryStorage storage, Duration reconnectDelay, Supplier<Duration> writerTimeout) {
        this.kind = kind;
        this.path = path;
        this.storage = storage;
        this.reconnectDelay = reconnectDelay;
        stem = path;
        ownPath = path;
        this.writerTimeout = writerTimeout;
    }

    /// Returns a detached child with the same name and storage, as another host sees a local one.
    HistoryChild detachedTwin() {
        var twin = new HistoryChild(kind, stem, storage, reconnectDelay, writerTimeout);
        twin.path = path;
        twin.ownPath = ownPath;
        twin.renames = renames;
        return twin;
    }

    private ImageSite site() {
        return new HistorySite(toString(), () -> isReachable ? storage : null, writerTimeout);
    }

    boolean isReachable() {
        return isReachable;
    }

    /// Starts the server, or lets the drive appear.
    void attach() throws IOException {
        isReachable = true;
        if (kind.isRemote() && server == null) {
            ImageSite site = kind == Kind.EXPORT ? site() : null;
            server = NbdServer.start(Exports.withSites(_ -> site, new Export("", storage.open())));
            server.listen(new Address.Unix(path));
        }
    }

    /// Kills the server, or lets the drive disappear. The drive keeps its cache.
    void detach() {
        isReachable = false;
        if (server != null) {
            server.closeNow();
            server = null;
        }
        storage.drive.reset();
    }

    /// Lets the requests to a drive that hangs complete.
    void endHang() {
        if (storage.drive.fault() == Fault.HUNG) {
            storage.drive.set(Fault.NONE);
            await().pollInterval(Duration.ofMillis(5)).until(() -> storage.drive.requestsInFlight() == 0);
        }
    }

    /// Gives a detached child another path or address.
    void rename() {
        path = Path.of(stem + "-" + ++renames);
        ownPath = path;
    }

    /// Gives a detached child a wrong path or address, until [#restoreName].
    void misspell() {
        path = Path.of(stem + "-typo");
    }

    void restoreName() {
        path = ownPath;
    }

    String name() {
        return kind.isRemote() ? uri().format() : path.toString();
    }

    private NbdUri uri() {
        return new NbdUri(new Address.Unix(path), "");
    }

    String definition() {
        return stem.toString();
    }

    /// Returns the source for one start of the quorum.
    ///
    /// @param defined returns the child with a [#definition]
    ChildSource source(HistoryScheduler scheduler, Function<String, HistoryChild> defined) {
        return new Source(scheduler, defined);
    }

    @Override
    public String toString() {
        return path.getFileName().toString();
    }

    private final class Source implements ChildSource {
        private final HistoryScheduler scheduler;
        private final Function<String, HistoryChild> defined;
        private volatile @Nullable RemoteDevice client;

        Source(HistoryScheduler scheduler, Function<String, HistoryChild> defined) {
            this.scheduler = scheduler;
            this.defined = defined;
        }

        @Override
        public boolean hasLastingName() {
            return true;
        }

        @Override
        public String definition() {
            return HistoryChild.this.definition();
        }

        @Override
        public ChildSource redefine(String definition) {
            return sibling(definition);
        }

        @Override
        public ChildSource sibling(String definition) {
            return defined.apply(definition).source(scheduler, defined);
        }

        @Override
        public String name() {
            return HistoryChild.this.name();
        }

        @Override
        public @Nullable Path file() {
            return kind.isRemote() ? null : path;
        }

        @Override
        public @Nullable ImageSite site() {
            ImageSite site = kind.isRemote() ? ChildSource.super.site() : HistoryChild.this.site();
            return site == null ? null : scheduler.schedule(site);
        }

        @Override
        public OpenChild open() throws BlockException {
            boolean _ = close();
            String planted = refusal;
            if (planted != null) {
                throw new BlockException(BlockException.Kind.INVALID, planted);
            }
            return new OpenChild(
                    HistoryChild.this + "#" + openings.incrementAndGet(), new Gate(scheduler.schedule(connect())));
        }

        private BlockDevice connect() throws BlockException {
            if (kind.isRemote()) {
                RemoteDevice opened = RemoteDevice.open(RemoteOptions.of(uri()).withReconnectDelay(reconnectDelay));
                client = opened;
                return opened;
            }
            if (!isReachable) {
                throw new BlockException(BlockException.Kind.GONE, name() + " does not exist");
            }
            BlockDevice opened = storage.open();
            opened.read(0, ByteBuffer.allocate(1));
            return opened;
        }

        @Override
        public boolean close() {
            RemoteDevice opened = client;
            if (opened != null) {
                opened.close();
            }
            return true;
        }

        @Override
        public @Nullable Abortable remote() {
            return client;
        }
    }
}
