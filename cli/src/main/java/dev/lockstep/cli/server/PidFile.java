package dev.lockstep.cli.server;

import dev.lockstep.block.file.FileErrors;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/// A file that contains the process ID. As in qemu-nbd, it stays locked while the process runs, so
/// that a second server cannot overwrite it.
public final class PidFile implements Closeable {
    /// A longer file is not the PID file of an earlier server, and may be an image.
    private static final int BYTES_MAX = 64;

    private final Path path;
    private final FileChannel file;

    private PidFile(Path path, FileChannel file) {
        this.path = path;
        this.file = file;
    }

    public static PidFile write(Path path) throws IOException {
        PidFile pidFile = new PidFile(path, open(path));
        if (pidFile.file.tryLock() == null) {
            pidFile.file.close();
            throw new IOException("the PID file %s is locked by another server: stop that server, or use another file"
                    .formatted(path));
        }
        if (pidFile.file.size() > BYTES_MAX) {
            pidFile.file.close();
            throw new IOException(
                    "cannot write the PID file %s: it holds other data; use another file".formatted(path));
        }
        if (!Files.exists(path)) {
            // The previous owner has just exited and removed the file.
            pidFile.file.close();
            return write(path);
        }
        String id = ProcessHandle.current().pid() + "\n";
        pidFile.file.truncate(0);
        pidFile.file.write(ByteBuffer.wrap(id.getBytes(StandardCharsets.US_ASCII)));
        return pidFile;
    }

    private static FileChannel open(Path path) throws IOException {
        try {
            return FileChannel.open(path, StandardOpenOption.CREATE, StandardOpenOption.WRITE);
        } catch (IOException e) {
            throw new IOException(
                    "cannot write the PID file %s: %s; check that its directory exists and is writable"
                            .formatted(path, FileErrors.reason(e)),
                    e);
        }
    }

    /// Releases the lock, and removes the file unless it is a device (`/dev/null`) or a symbolic link (`/dev/stdout`).
    @Override
    public void close() throws IOException {
        try {
            if (Files.isRegularFile(path, LinkOption.NOFOLLOW_LINKS)) {
                Files.deleteIfExists(path);
            }
        } finally {
            file.close();
        }
    }
}
