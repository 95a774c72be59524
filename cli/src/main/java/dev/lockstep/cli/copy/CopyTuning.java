package dev.lockstep.cli.copy;

import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.Drivers;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// nbdcopy's options for performance and sparseness.
final class CopyTuning {
    /// Larger values of `--connections` and `--requests` are lowered to these, since scripts pass their
    /// number of cores.
    private static final int CONNECTIONS_MAX = 16;

    private static final int REQUESTS_MAX = 1024;
    private static final int THREADS_MAX = 1024;
    private static final int REQUEST_BYTES_MIN = 4096;

    /// The maximum NBD payload.
    private static final int REQUEST_BYTES_MAX = 32 << 20;

    private static final int SPARSE_BYTES_MIN = 512;
    private static final int SPARSE_BYTES_MAX = 1 << 30;

    /// The maximum for `--queue-size`, the total size of the requests in flight.
    private static final long QUEUE_BYTES_MAX = 1L << 30;

    @Option(
            names = {"-C", "--connections"},
            paramLabel = "N",
            description = "Number of connections to a server that supports multi-conn, up to 16. Default: the number of"
                    + " cores, between 2 and 4.")
    private int connections = Drivers.COPYING_CONNECTIONS;

    @Option(
            names = {"-R", "--requests"},
            paramLabel = "N",
            description = "Number of requests in flight on each connection. Default: 4.")
    private int requests = 4;

    @Option(
            names = "--request-size",
            paramLabel = "N",
            description = "Size of each request in bytes, a power of 2 from 4096 to 32M. Default: 1M.")
    private Bytes requestSize = new Bytes(CopyOptions.REQUEST_BYTES_DEFAULT);

    @Option(names = "--queue-size", paramLabel = "N", description = "Maximum number of bytes in flight. Default: 16M.")
    private Bytes queueSize = new Bytes(16 << 20);

    @Option(
            names = {"-T", "--threads"},
            paramLabel = "N",
            description = "Ignored; accepted for compatibility with nbdcopy.")
    private int threads;

    @Option(names = "--synchronous", description = "Copy in order, one request at a time, on one connection.")
    private boolean synchronous;

    @Option(
            names = {"-S", "--sparse"},
            paramLabel = "N",
            description =
                    "Skip zero blocks of N bytes, a power of 2 of at least 512; 0 disables zero detection. Default: 4096.")
    private @Nullable Bytes sparse;

    @Option(names = "--allocated", description = "Fully allocate the destination.")
    private boolean allocated;

    @Option(
            names = {"--destination-is-zero", "--target-is-zero"},
            description = "Assume that the destination already reads as zeroes, and do not write zeroes.")
    private boolean targetIsZero;

    @Option(names = "--no-extents", description = "Read the whole source instead of querying its block status.")
    private boolean noExtents;

    /// How many connections to open to each server.
    int connections() {
        return synchronous ? 1 : Math.min(connections, CONNECTIONS_MAX);
    }

    /// The options of the copy.
    ///
    /// @throws UsageError if a value is out of range
    CopyOptions options() {
        atLeastOne("--connections", connections);
        atLeastOne("--requests", requests);
        if (threads < 0 || threads > THREADS_MAX) {
            throw new UsageError("--threads must be between 0 and %d".formatted(THREADS_MAX));
        }
        int requestBytes = powerOfTwo("--request-size", requestSize, REQUEST_BYTES_MIN, REQUEST_BYTES_MAX);
        int sparseBytes = CopyOptions.SPARSE_BYTES_DEFAULT;
        if (sparse != null) {
            sparseBytes = sparse.count() == 0 ? 0 : powerOfTwo("--sparse", sparse, SPARSE_BYTES_MIN, SPARSE_BYTES_MAX);
        }
        if (queueSize.count() > QUEUE_BYTES_MAX) {
            throw new UsageError("--queue-size must be at most 1G");
        }
        long queued = Math.max(1, queueSize.count() / requestBytes);
        int workers = synchronous ? 1 : (int) Math.min(queued, (long) connections() * Math.min(requests, REQUESTS_MAX));
        return new CopyOptions(
                requestBytes, workers, sparseBytes, 1, !noExtents, targetIsZero, allocated, false, false);
    }

    private static void atLeastOne(String name, int value) {
        if (value < 1) {
            throw new UsageError("%s must be at least 1, not %d".formatted(name, value));
        }
    }

    private static int powerOfTwo(String name, Bytes value, int min, int max) {
        if (Long.bitCount(value.count()) != 1 || value.count() < min || value.count() > max) {
            throw new UsageError(
                    "%s must be a power of 2 from %d to %d, not %d".formatted(name, min, max, value.count()));
        }
        return (int) value.count();
    }
}
