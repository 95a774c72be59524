package dev.lockstep.export.vhost;

import static dev.lockstep.export.RequestFailures.FAILURES;

import dev.lockstep.export.Endpoint;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.unix.UnixListener;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.channels.ClosedChannelException;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Serves one disk to one front end at a time. The next front end waits until the requests of the previous one have
/// ended, so that a repeated write cannot be overtaken by its first attempt. Without a front end it has no thread.
public final class VhostUserServer implements Endpoint {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    /// The pause after `accept` has failed, as it does while the process has no free descriptor.
    private static final long RETRY_NANOS = TimeUnit.SECONDS.toNanos(1);

    private final String name;
    private final UnixListener listener;
    private final @Nullable SocketFile file;
    private final DiskSession.Source disk;
    private final DeviceOptions options;

    /// Guards `thread`, `cancelWait`, and changes of `closing`.
    private final ReentrantLock lock = new ReentrantLock();

    /// The thread that serves a front end; null while the server waits for one.
    private @Nullable Thread thread;

    private Runnable cancelWait = () -> {};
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
        lock.lock();
        try {
            cancelWait = listener.onClient(this::startThread);
        } catch (IOException e) {
            stopListening();
            throw e;
        } finally {
            lock.unlock();
        }
    }

    /// Listens at a path, where it replaces a stale socket.
    public static VhostUserServer listen(Path path, DiskSession.Source disk, DeviceOptions options) throws IOException {
        Address address = new Address.Unix(path);
        try {
            SocketFile.makeWay(address);
            return new VhostUserServer(path.toString(), UnixListener.bind(path), SocketFile.of(address), disk, options);
        } catch (IOException e) {
            throw SocketFile.cannotListen(address, String.valueOf(e.getMessage()), e);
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

    private void startThread() {
        lock.lock();
        try {
            if (!closing) {
                thread = Thread.ofPlatform().name("vhost-user").daemon().start(this::run);
            }
        } catch (OutOfMemoryError e) {
            FAILURES.failed(name + ": cannot serve a front end", e);
            thread = Thread.startVirtualThread(() -> {
                LockSupport.parkNanos(RETRY_NANOS);
                awaitNext();
            });
        } finally {
            lock.unlock();
        }
    }

    private void run() {
        try {
            if (!closing) {
                serve(new UnixSocket(listener.accept()));
            }
        } catch (IOException e) {
            FAILURES.acceptFailed(name, String.valueOf(e.getMessage()));
            LockSupport.parkNanos(RETRY_NANOS);
        } finally {
            awaitNext();
        }
    }

    private void awaitNext() {
        while (!tryAwaitNext()) {
            LockSupport.parkNanos(RETRY_NANOS);
        }
    }

    /// Arranges for the next front end to get a thread, or stops listening. Returns false after a failure.
    private boolean tryAwaitNext() {
        lock.lock();
        try {
            if (closing) {
                stopListening();
            } else {
                cancelWait = listener.onClient(this::startThread);
            }
            thread = null;
            return true;
        } catch (IOException e) {
            FAILURES.acceptFailed(name, String.valueOf(e.getMessage()));
            return false;
        } finally {
            lock.unlock();
        }
    }

    private void serve(UnixSocket socket) {
        client = socket;
        try (socket;
                DiskSession session = disk.open(socket.peerProcessId(), () -> !socket.isOpen());
                FrontEnd connection = new FrontEnd(name, socket, session, options)) {
            frontEnd = connection;
            if (!closing) {
                connection.serve();
            }
        } catch (ClosedChannelException _) {
            LOG.debug("{}: the front end has disconnected before a reply", name);
        } catch (IOException e) {
            FAILURES.warn(
                    List.of(name, e.getClass()), "%s: disconnected the front end: %s".formatted(name, e.getMessage()));
        } catch (InternalError _) {
            LOG.warn("{}: disconnected the front end, which has truncated its memory", name);
        } catch (RuntimeException e) {
            Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), e);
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
        lock.lock();
        try {
            if (!closing && thread == null) {
                cancelWait.run();
                stopListening();
            }
            closing = true;
        } finally {
            lock.unlock();
        }
        UnixSocket current = client;
        if (current != null) {
            current.close();
        }
    }

    @Override
    public void close() throws InterruptedException {
        hangUp();
        Thread serving;
        lock.lock();
        try {
            serving = thread;
        } finally {
            lock.unlock();
        }
        if (serving != null) {
            serving.join();
        }
    }
}
