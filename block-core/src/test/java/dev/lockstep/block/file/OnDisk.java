package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.extension.AnnotatedElementContext;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.io.TempDirFactory;

/// Creates temporary directories in the build directory, which is on a disk; `/tmp` may be in memory.
final class OnDisk implements TempDirFactory {
    /// The build output directory.
    static final Path PARENT = Path.of("target").toAbsolutePath();

    /// Returns whether a file's file system accepts `RWF_NOWAIT`. A container's overlayfs does not, so the event loop
    /// must decline every read there.
    static boolean supportsNoWait(Path file) throws IOException {
        int fd = Posix.open(file.toString(), Posix.O_RDWR | Posix.O_CLOEXEC, 0);
        long result = Posix.probeNoWait(fd);
        assertEquals(0, Posix.close(fd));
        boolean isSupported = result >= 0 || Errno.EAGAIN.is(result);
        String type = Files.getFileStore(file).type();
        assertTrue(isSupported || !type.matches("ext4|xfs"), "the probe has failed on " + type);
        return isSupported;
    }

    @Override
    public Path createTempDirectory(AnnotatedElementContext element, ExtensionContext context) throws IOException {
        return Files.createTempDirectory(PARENT, "lockstep-test-");
    }
}
