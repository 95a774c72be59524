package dev.lockstep.block.replication;

import static java.nio.file.StandardOpenOption.CREATE_NEW;
import static java.nio.file.StandardOpenOption.DELETE_ON_CLOSE;
import static java.nio.file.StandardOpenOption.WRITE;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Holds space on the hidden disk's file system, in an unlinked file. A qcow2 image allocates its tables when it is
/// flushed, so before-images that have filled the file system could otherwise not be made durable. Thread-safe.
final class SpaceReserve {
    private static final Logger LOG = LoggerFactory.getLogger(Replication.class);
    private static final long BYTES_MAX = 256 << 20;
    private static final int REFCOUNT_CLUSTERS = 4;

    private final AtomicReference<@Nullable OutputStream> held = new AtomicReference<>();

    /// Reserves space for the tables of an image, if it is a local qcow2 file.
    void acquire(Node image) {
        release();
        Path path = Path.of(image.filename());
        if (!(image.bare() instanceof Qcow2Device qcow2) || !Files.isRegularFile(path)) {
            return;
        }
        byte[] cluster = new byte[qcow2.header().geometry().clusterBytes()];
        long clusters = Math.min(qcow2.header().l1Entries() + REFCOUNT_CLUSTERS, BYTES_MAX / cluster.length);
        try {
            FileCalls.run(() -> {
                Path name = path.toRealPath().resolveSibling(".reserve-" + UUID.randomUUID());
                OutputStream file = Files.newOutputStream(name, CREATE_NEW, WRITE, DELETE_ON_CLOSE);
                held.set(file);
                for (long index = 0; index < clusters; index++) {
                    // A file system may compress zeroes.
                    ThreadLocalRandom.current().nextBytes(cluster);
                    file.write(cluster);
                }
            });
        } catch (IOException e) {
            release();
            LOG.warn("cannot reserve space beside {}, so a failover needs free space there: {}", path, e.toString());
        }
    }

    void release() {
        OutputStream file = held.getAndSet(null);
        if (file != null) {
            try {
                FileCalls.run(file::close);
            } catch (IOException _) {
                // Its contents are not needed.
            }
        }
    }
}
