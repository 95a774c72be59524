package dev.lockstep.export;

import dev.lockstep.block.BlockException;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reports the requests that a disk has failed, of which a client sees only an error number.
///
/// @hidden
public final class RequestFailures {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    private RequestFailures() {}

    /// Counts a failure and records it for health checks. Logs the first of consecutive failures of an operation.
    ///
    /// @param nanos the latency of the request
    public static void record(
            RequestStatistics statistics,
            Operation operation,
            long offset,
            long length,
            long nanos,
            BlockException failure) {
        statistics.failed(operation, nanos);
        switch (failure.kind()) {
            case READ_ONLY, OUT_OF_RANGE, INVALID, UNSUPPORTED, DENIED -> LOG.debug("{}", failure.getMessage());
            default -> {
                if (statistics.diskError(operation) == null) {
                    LOG.warn("{}", failure.getMessage());
                }
                statistics.setDiskError(
                        operation, new RequestStatistics.DiskError(failure.getMessage(), offset, length));
            }
        }
    }
}
