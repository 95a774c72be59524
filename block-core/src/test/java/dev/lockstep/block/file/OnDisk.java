package dev.lockstep.block.file;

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

    @Override
    public Path createTempDirectory(AnnotatedElementContext element, ExtensionContext context) throws IOException {
        return Files.createTempDirectory(PARENT, "lockstep-test-");
    }
}
