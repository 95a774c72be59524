package dev.lockstep.export.fuse;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.export.Endpoint;
import dev.lockstep.export.LoopCalls;
import dev.lockstep.nbd.Export;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.LoopThreads;
import dev.lockstep.unix.LoopThreads.Turn;
import dev.lockstep.unix.Spinner;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Serves one disk as a mounted file.
public final class FuseServer implements Endpoint {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    private final Gate disk;
    private final Path mountpoint;
    private final Mount mount;
    private final FuseRequests requests;
    private final BlockingRequests blocking;
    private final Descriptor wakeUp;
    private final Runnable unmounted;
    private final LoopThreads threads;
    private final Spinner spinner = new Spinner(Spinner.DEFAULT_SPIN);
    private final CountDownLatch ended = new CountDownLatch(1);

    /// Set by the first of [#hangUp] and the loss of the mount.
    private final AtomicBoolean ending = new AtomicBoolean();

    private volatile boolean stopping;

    private FuseServer(Export export, DiskSpace space, FuseOptions options, Descriptor wakeUp, Runnable unmounted)
            throws IOException {
        this.wakeUp = wakeUp;
        this.unmounted = unmounted;
        disk = export.root();
        mountpoint = options.mountpoint();
        mount = Mount.create(options);
        try {
            threads = new LoopThreads(
                    this::turn,
                    mount.connection().number(),
                    Thread.ofPlatform().name("fuse").daemon().factory());
        } catch (IOException e) {
            mount.connection().close();
            mount.unmount();
            throw e;
        }
        blocking = new BlockingRequests(threads, options.requestBytesMax());
        ExportedFile file = new ExportedFile(export, space, options.growable(), mount.allowsOthers());
        requests =
                new FuseRequests(mount.connection(), file, blocking, new LoopCalls(threads), options.requestBytesMax());
        disk.watchOthers(requests.cache);
        threads.start();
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

    /// Removes the mounts that killed servers have left on a file, so that it can be opened as an image.
    public static void removeStaleMounts(Path mountpoint) throws IOException {
        Mount.removeStale(mountpoint);
    }

    private Turn turn(boolean maySleep) {
        boolean _ = threads.finishJobs();
        long result = stopping ? -FuseError.ENODEV : requests.serveNext();
        if (result == -FuseError.EAGAIN) {
            if (maySleep && !spinner.keepsPolling(System.nanoTime())) {
                boolean _ = mount.connection().awaitReadable(wakeUp);
            }
            return Turn.IDLE;
        }
        // ENOENT means that a request was interrupted while it was being read.
        if (result < 0 && result != -FuseError.ENOENT) {
            // The kernel reports an ended connection to each thread that waits for the loop, again and again.
            Thread.ofPlatform().name("fuse").daemon().start(() -> end(result));
            return Turn.ENDED;
        }
        spinner.foundWork(System.nanoTime());
        return blocking.takeOffer() ? Turn.IDLE : Turn.BUSY;
    }

    /// Waits for the last requests, whose disk may hang, and releases the connection.
    ///
    /// @param result the negated error number of the last read
    private void end(long result) {
        blocking.awaitAll();
        disk.watchOthers(null);
        mount.connection().close();
        wakeUp.close();
        if (ending.compareAndSet(false, true)) {
            LOG.warn(
                    "the FUSE export on {} has ended: {}",
                    mountpoint,
                    result == -FuseError.ENODEV ? "another program has unmounted it" : Syscall.errorText(result));
            Thread.startVirtualThread(unmounted);
        }
        ended.countDown();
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
            threads.wake();
        }
    }

    @Override
    public void close() throws InterruptedException {
        hangUp();
        ended.await();
    }
}
