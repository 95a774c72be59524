package dev.lockstep.repagent.site;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Simulation;
import dev.lockstep.runtime.HostRuntime;
import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Instant;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// Gives the threads of a [HubSite] the clocks and the drive of their host. A thread belongs to the host of the thread
/// that has started it. All other threads of the JVM use the real clocks.
public final class SiteRuntime implements HostRuntime {
    private record Host(HostClock clock, @Nullable HubDrive drive) {}

    interface Work<T> {
        T run() throws IOException, InterruptedException;
    }

    private static final InheritableThreadLocal<Host> HOST = new InheritableThreadLocal<>();

    static {
        Simulation.install(new FileHooks());
    }

    /// Runs work on a host.
    ///
    /// @param drive null unless it is the hub's host
    static <T> T on(HostClock clock, @Nullable HubDrive drive, Work<T> work) throws IOException {
        Host before = HOST.get();
        HOST.set(new Host(clock, drive));
        try {
            return work.run();
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        } finally {
            HOST.set(before);
        }
    }

    /// A pooled thread can outlive the site that has started it.
    private static @Nullable Host host() {
        Host host = HOST.get();
        return host == null || host.clock.time.isClosed() ? null : host;
    }

    @Override
    public long nanos() {
        Host host = host();
        return host == null ? System.nanoTime() : host.clock.time.nanos();
    }

    @Override
    public Instant now() {
        Host host = host();
        return host == null ? Instant.now() : host.clock.instant();
    }

    @Override
    public void park(long nanos) {
        Host host = host();
        LockSupport.parkNanos(host == null ? nanos : host.clock.time.realNanos(nanos));
    }

    @Override
    public boolean await(CountDownLatch latch, long nanos) throws InterruptedException {
        Host host = host();
        return host == null ? HostRuntime.super.await(latch, nanos) : host.clock.time.await(latch, nanos);
    }

    private static final class FileHooks implements Simulation.Hooks {
        @Override
        public boolean isActive() {
            return host() != null;
        }

        @Override
        public void closeOnKill(Closeable descriptor) {
            // The drive closes the files that a killed hub has left open.
        }

        @Override
        public void access(Path file, long writtenBytes) throws BlockException {
            HubDrive drive = HOST.get().drive;
            if (drive != null) {
                drive.access(file, writtenBytes);
            }
        }

        @Override
        public BlockDevice filter(Path file, BlockDevice device) {
            HubDrive drive = HOST.get().drive;
            return drive != null ? drive.open(file, device) : device;
        }

        @Override
        public File space(Path directory) {
            HubDrive drive = HOST.get().drive;
            return drive != null ? drive.space() : directory.toFile();
        }
    }
}
