package dev.lockstep.cli.server;

import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/// A file with this process's id, by which scripts end it. It is locked as long as the process
/// runs, as qemu-nbd has it: otherwise a second server could take its place, and nobody would know
/// how to end the first.
public final class PidFile implements Closeable {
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
            throw new IOException(
                    "another server runs whose process id is in %s: end it, or name another file".formatted(path));
        }
        if (!Files.exists(path)) {
            // Its owner has just ended, and removed it.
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
                    "cannot write the process id to %s: is its folder there, and may it be written?".formatted(path),
                    e);
        }
    }

    /// Removes it.
    @Override
    public void close() throws IOException {
        try {
            Files.deleteIfExists(path);
        } finally {
            file.close();
        }
    }
}
