package dev.lockstep.export.fuse;

import dev.lockstep.export.Endpoint;
import dev.lockstep.export.Spinner;
import dev.lockstep.nbd.Export;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Serves one disk as a mounted file.
///
/// @hidden
public final class FuseServer implements Endpoint {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    private final Path mountpoint;
    private final Mount mount;
    private final FuseRequests requests;
    private final Descriptor wakeUp;
    private final Thread thread;

    /// Set by the first of [#hangUp] and the loss of the mount.
    private final AtomicBoolean ending = new AtomicBoolean();

    private volatile boolean stopping;

    private FuseServer(Export export, DiskSpace space, FuseOptions options, Descriptor wakeUp, Runnable unmounted)
            throws IOException {
        this.wakeUp = wakeUp;
        mountpoint = options.mountpoint();
        mount = Mount.create(options);
        requests = new FuseRequests(
                mount.connection(), new ExportedFile(export, space, options.growable(), mount.allowsOthers()));
        thread = Thread.ofPlatform().name("fuse").daemon().unstarted(() -> run(unmounted));
        thread.start();
    }

    /// Mounts a disk.
    ///
    /// @param unmounted runs on a thread of its own if another program removes the mount
    public static FuseServer mount(Export export, DiskSpace space, FuseOptions options, Runnable unmounted)
            throws IOException {
        Descriptor wakeUp = Descriptor.eventFd();
        try {
            return new FuseServer(export, space, options, wakeUp, unmounted);
        } catch (IOException | RuntimeException e) {
            wakeUp.close();
            throw e;
        }
    }

    private void run(Runnable unmounted) {
        Spinner spinner = new Spinner();
        long result = 0;
        // ENOENT means that a request was interrupted while it was being read.
        while (!stopping && (result >= 0 || result == -FuseError.EAGAIN || result == -FuseError.ENOENT)) {
            result = requests.serveNext();
            if (result > 0) {
                spinner.foundWork();
            } else if (result == -FuseError.EAGAIN && !spinner.keepsPolling()) {
                boolean _ = mount.connection().awaitReadable(wakeUp);
            }
        }
        requests.awaitRequests();
        mount.connection().close();
        wakeUp.close();
        if (ending.compareAndSet(false, true)) {
            LOG.warn(
                    "the FUSE export on {} has ended: {}",
                    mountpoint,
                    result == -FuseError.ENODEV ? "another program has unmounted it" : Syscall.errorText(result));
            Thread.startVirtualThread(unmounted);
        }
    }

    @Override
    public boolean hasClients() {
        return !ending.get() && requests.hasOpenFiles();
    }

    /// Removes the mount. Programs that have the file open get `ENOTCONN`.
    @Override
    public void hangUp() {
        if (ending.compareAndSet(false, true)) {
            try {
                mount.unmount();
            } catch (IOException e) {
                LOG.warn("the stale mount on {} remains: {}", mountpoint, e.getMessage());
            }
            stopping = true;
            wakeUp.signal();
        }
    }

    @Override
    public void close() throws InterruptedException {
        hangUp();
        thread.join();
    }
}
