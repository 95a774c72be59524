package dev.lockstep.export.vhost;

import dev.lockstep.export.Endpoint;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.UnixListener;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.channels.ClosedChannelException;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Serves one disk to one front end at a time. The next front end waits until the requests of the previous one have
/// ended, so that a repeated write cannot be overtaken by its first attempt.
///
/// @hidden
public final class VhostUserServer implements Endpoint {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    /// The pause after `accept` has failed, as it does while the process has no free descriptor.
    private static final long RETRY_NANOS = TimeUnit.SECONDS.toNanos(1);

    private final String name;
    private final UnixListener listener;
    private final @Nullable SocketFile file;
    private final DiskSession.Source disk;
    private final DeviceOptions options;
    private final Descriptor wakeUp;
    private final Thread thread;

    private volatile boolean closing;
    private volatile @Nullable UnixSocket client;
    private volatile @Nullable FrontEnd frontEnd;

    private VhostUserServer(
            String place,
            UnixListener listener,
            @Nullable SocketFile file,
            DiskSession.Source disk,
            DeviceOptions options)
            throws IOException {
        name = "vhost-user-blk export on " + place;
        this.listener = listener;
        this.file = file;
        this.disk = disk;
        this.options = options;
        try {
            wakeUp = Descriptor.eventFd();
        } catch (IOException e) {
            stopListening();
            throw e;
        }
        thread = Thread.ofPlatform().name("vhost-user").daemon().unstarted(this::run);
        thread.start();
    }

    /// Listens at a path, where it replaces a stale socket.
    public static VhostUserServer listen(Path path, DiskSession.Source disk, DeviceOptions options) throws IOException {
        Address address = new Address.Unix(path);
        try {
            SocketFile.makeWay(address);
            return new VhostUserServer(path.toString(), UnixListener.bind(path), SocketFile.of(address), disk, options);
        } catch (IOException e) {
            throw new IOException("cannot listen on %s: %s".formatted(address, e.getMessage()), e);
        }
    }

    /// Listens on a socket that another process has passed.
    public static VhostUserServer adopt(int descriptor, DiskSession.Source disk, DeviceOptions options)
            throws IOException {
        String place = "descriptor " + descriptor;
        try {
            return new VhostUserServer(place, UnixListener.adopt(descriptor), null, disk, options);
        } catch (IOException e) {
            throw new IOException("cannot listen on %s: %s".formatted(place, e.getMessage()), e);
        }
    }

    private void run() {
        while (!closing) {
            try {
                if (listener.awaitClient(wakeUp) && !closing) {
                    serve(new UnixSocket(listener.accept()));
                }
            } catch (IOException e) {
                LOG.warn("{}: {}", name, e.getMessage());
                LockSupport.parkNanos(RETRY_NANOS);
            }
        }
        stopListening();
        wakeUp.close();
    }

    private void serve(UnixSocket socket) {
        client = socket;
        try (socket;
                DiskSession session = disk.open();
                FrontEnd connection = new FrontEnd(name, socket, session, options)) {
            frontEnd = connection;
            if (!closing) {
                connection.serve();
            }
        } catch (ClosedChannelException _) {
            LOG.debug("{}: the front end has disconnected before a reply", name);
        } catch (IOException e) {
            LOG.warn("{}: disconnected the front end: {}", name, e.getMessage());
        } catch (InternalError _) {
            LOG.warn("{}: disconnected the front end, which has truncated its memory", name);
        } catch (RuntimeException e) {
            thread.getUncaughtExceptionHandler().uncaughtException(thread, e);
        } finally {
            frontEnd = null;
            client = null;
        }
    }

    private void stopListening() {
        if (file != null) {
            file.remove();
        }
        listener.close();
    }

    @Override
    public boolean hasClients() {
        return client != null;
    }

    @Override
    public void announceSize() {
        FrontEnd current = frontEnd;
        if (current != null) {
            current.announceSize();
        }
    }

    /// Ends the connection and accepts no other. A front end that reconnects repeats its unfinished requests.
    @Override
    public void hangUp() {
        closing = true;
        wakeUp.signal();
        UnixSocket current = client;
        if (current != null) {
            current.close();
        }
    }

    @Override
    public void close() throws InterruptedException {
        hangUp();
        thread.join();
    }
}
