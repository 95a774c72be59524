package dev.lockstep.export;

import dev.lockstep.block.BlockException;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reports the requests that a disk has failed, of which a client sees only an error number.
public final class RequestFailures {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    /// The log of all vhost-user-blk and FUSE exports of the process.
    public static final FailureLog FAILURES = new FailureLog(LOG);

    private RequestFailures() {}

    /// Counts a failure. Unless the request was invalid, logs it and records it for health checks.
    ///
    /// @param nanos the latency of the request
    public static void record(
            Export export, Operation operation, long offset, long length, long nanos, BlockException failure) {
        RequestStatistics statistics = export.statistics();
        statistics.failed(operation, nanos);
        switch (failure.kind()) {
            case OUT_OF_RANGE, INVALID, UNSUPPORTED -> LOG.debug("{}", failure.getMessage());
            case READ_ONLY, DENIED -> FAILURES.requestFailed(operation, export.name(), failure);
            default -> {
                FAILURES.requestFailed(operation, export.name(), failure);
                statistics.setDiskError(
                        operation, new RequestStatistics.DiskError(failure.getMessage(), offset, length));
            }
        }
    }
}
