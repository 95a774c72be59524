package dev.lockstep.block;

import java.io.Closeable;
import java.io.File;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Lets a deterministic simulation use real files. A simulated thread does its own I/O and copying, because a real
/// thread or timer that woke it would make the simulation unrepeatable. Thread-safe.
public final class Simulation {
    /// What a simulator provides.
    public interface Hooks {
        /// Whether the calling thread is simulated.
        boolean isActive();

        /// Closes a descriptor if the calling thread's simulated process is killed. It may be closed by then.
        void closeOnKill(Closeable descriptor);

        /// Delays or fails an operation on a file, as its simulated file system does.
        void access(Path file, long writtenBytes) throws BlockException;

        /// Returns a view of an open file whose requests are delayed or fail likewise. Closing it closes the file.
        BlockDevice filter(Path file, BlockDevice device);

        /// Returns a file that reports the size and the free space of a directory's simulated file system.
        default File space(Path directory) {
            return directory.toFile();
        }
    }

    private static volatile @Nullable Hooks hooks;

    private Simulation() {}

    /// Sets the hooks of this JVM.
    public static void install(Hooks simulator) {
        hooks = simulator;
    }

    /// Whether the calling thread is simulated.
    public static boolean isActive() {
        Hooks installed = hooks;
        return installed != null && installed.isActive();
    }

    /// Returns a new descriptor. If the caller is simulated, the descriptor ends with its process, as a real one does.
    public static <T extends Closeable> T track(T descriptor) {
        Hooks installed = hooks;
        if (installed != null && installed.isActive()) {
            installed.closeOnKill(descriptor);
        }
        return descriptor;
    }

    /// Precedes an operation on a shared file system, which a simulation can make slow, full or hung.
    public static void access(Path file, long writtenBytes) throws BlockException {
        Hooks installed = hooks;
        if (installed != null && installed.isActive()) {
            installed.access(file, writtenBytes);
        }
    }

    /// Returns the file from which to query the size and the free space of a directory's file system.
    public static File space(Path directory) {
        Hooks installed = hooks;
        return installed != null && installed.isActive() ? installed.space(directory) : directory.toFile();
    }

    /// Returns an open file of a shared file system. If the caller is simulated, it has that file system's faults.
    public static BlockDevice filter(Path file, BlockDevice device) {
        Hooks installed = hooks;
        return installed != null && installed.isActive() ? installed.filter(file, device) : device;
    }
}
