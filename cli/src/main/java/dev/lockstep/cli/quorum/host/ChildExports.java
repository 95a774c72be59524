package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Polling;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ExportedSite;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// What a host offers to the others: its images to the quorum's server, and as the server, the disk.
///
/// An export's name includes the server, so a host that has learned of a takeover admits the old server no longer. An
/// image is open only while it has a connection, so a drive may be missing, and may return. Thread-safe.
final class ChildExports implements Exports {
    private final String host;
    private final Supplier<Layout> layout;
    private final Function<String, @Nullable Export> disks;
    private final Map<Child, SharedImage> images = new ConcurrentHashMap<>();

    /// The connections that have opened an image.
    private final Map<Export, ImageSession> sessions = new ConcurrentHashMap<>();

    /// @param disks returns the export of the disk with a name, or null
    ChildExports(String host, Supplier<Layout> layout, Function<String, @Nullable Export> disks) {
        this.host = host;
        this.layout = layout;
        this.disks = disks;
    }

    private Optional<Child> childOf(String name) {
        Layout now = layout.get();
        return now.members().all().stream()
                .filter(it -> it.isOn(host) && name.equals(HostOptions.exportName(it, now.server())))
                .findFirst();
    }

    /// Disconnects the former servers, and from the former children. It does not block.
    void fence() {
        sessions.forEach((export, session) -> {
            if (childOf(export.name()).isEmpty()) {
                session.hangUp.run();
            }
        });
    }

    /// Waits a limited time until the connections have ended, and no image is locked for them.
    void awaitClosed(Duration timeout) {
        boolean _ = Polling.until(timeout, sessions::isEmpty);
    }

    @Override
    public Answer resolve(String name) {
        Export disk = disks.apply(name);
        return disk != null ? new Found(disk) : new Refused("%s does not export that to this server".formatted(host));
    }

    @Override
    public List<Export> list() {
        return List.of();
    }

    @Override
    public Session openSession(Peer peer) {
        return new ImageSession();
    }

    @Override
    public Attachment attach(Export export, Runnable hangUp) {
        ImageSession session = sessions.get(export);
        if (session != null) {
            session.hangUp = hangUp;
            // The layout may have changed during the handshake.
            fence();
        }
        return Exports.super.attach(export, hangUp);
    }

    /// An image that all its connections share.
    private static final class SharedImage {
        /// Guards the fields. It is held while the image opens or closes, which may hang.
        private final ReentrantLock lock = new ReentrantLock();

        private volatile @Nullable OpenImage open;
        private @Nullable Gate gate;
        private int users;

        Gate acquire(String path) throws IOException {
            lock.lock();
            try {
                if (gate == null) {
                    OpenImage image = ExclusiveDevices.claimingOnOpen(() ->
                            OpenImage.open(QuorumTree.child(path), Inherited.NOTHING.withUnmap(true), Drivers.all()));
                    open = image;
                    gate = image.connect(false);
                }
                users++;
                return gate;
            } finally {
                lock.unlock();
            }
        }

        void release() {
            lock.lock();
            try {
                if (--users == 0 && open != null) {
                    // The server counts the writes that it has not flushed as missed.
                    Closer.closeQuietly(open::close);
                    open = null;
                    gate = null;
                }
            } finally {
                lock.unlock();
            }
        }
    }

    /// One connection.
    private final class ImageSession implements Session {
        private volatile @Nullable SharedImage image;
        private volatile @Nullable Export export;
        private volatile Runnable hangUp = () -> {};

        @Override
        public Answer resolve(String name) {
            close();
            Child child = childOf(name).orElse(null);
            if (child == null) {
                return ChildExports.this.resolve(name);
            }
            try {
                SharedImage shared = images.computeIfAbsent(child, _ -> new SharedImage());
                Export opened = new Export(name, shared.acquire(child.location())).withResizing();
                image = shared;
                export = opened;
                sessions.put(opened, this);
                return new Found(opened);
            } catch (IOException e) {
                String remedy = layout.get().members().joining().contains(child)
                        ? ". Run the command on %s, where it creates the image for the service".formatted(host)
                        : "";
                return new Refused("%s: %s%s".formatted(host, FileErrors.describe(e), remedy));
            }
        }

        @Override
        public List<Export> list() {
            return List.of();
        }

        @Override
        public @Nullable ImageSite site(Export used) {
            SharedImage shared = image;
            OpenImage open = shared == null ? null : shared.open;
            return open == null ? null : ExportedSite.behind(open.graph(), used.root(), false);
        }

        @Override
        public void close() {
            SharedImage shared = image;
            Export used = export;
            if (shared != null && used != null) {
                image = null;
                shared.release();
                sessions.remove(used);
            }
        }
    }
}
