package dev.lockstep.block.http;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.slf4j.LoggerFactory;

/// A read-only file on a web server. As with a local file, zeroes pad it to a multiple of 512 bytes.
///
/// @hidden
public final class HttpDevice implements BlockDevice {
    private final HttpEndpoint endpoint;
    private final HttpFile file;
    private final ReadAheadCache cache;
    private final int retrySeconds;

    private interface Attempt<T> {
        T run() throws IOException, InterruptedException;
    }

    /// Opens the file.
    ///
    /// @param retrySeconds how long a read is repeated after its first failure
    public HttpDevice(HttpEndpoint endpoint, long readaheadBytes, int retrySeconds) throws BlockException {
        this.endpoint = endpoint;
        this.retrySeconds = retrySeconds;
        file = retry(Math.min(retrySeconds, endpoint.timeoutSeconds()), () -> new HttpFile(endpoint));
        cache = new ReadAheadCache(file, readaheadBytes);
        if (!file.hasValidator()) {
            LoggerFactory.getLogger(HttpDevice.class)
                    .warn("{} has neither ETag nor Last-Modified, so only a change of its size is detected", endpoint);
        }
    }

    /// Returns the version of the file that this device reads.
    public HttpFile file() {
        return file;
    }

    @Override
    public String description() {
        return file.name();
    }

    @Override
    public long size() {
        return Math.ceilDiv(file.length(), 512) * 512;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL.asReadOnly();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        for (long at = offset; target.hasRemaining() && at < file.length(); ) {
            long start = at;
            at += retry(retrySeconds, () -> cache.read(start, target));
        }
        target.put(new byte[target.remaining()]);
    }

    private <T> T retry(int seconds, Attempt<T> attempt) throws BlockException {
        try {
            long failedNanos = 0;
            for (int failures = 0; ; failures++) {
                try {
                    return attempt.run();
                } catch (BlockException e) {
                    throw e.again();
                } catch (IOException e) {
                    failedNanos = failures == 0 ? System.nanoTime() : failedNanos;
                    if (System.nanoTime() - failedNanos >= TimeUnit.SECONDS.toNanos(seconds)) {
                        throw endpoint.failure("%s%s (retried for %d s). Check the server and the network"
                                .formatted(
                                        e instanceof UnknownHostException ? "unknown host " : "",
                                        e.getMessage(),
                                        seconds));
                    }
                    Thread.sleep(Duration.ofMillis(16L << Math.min(failures, 6)));
                }
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw endpoint.failure("interrupted");
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        throw new BlockException(BlockException.Kind.READ_ONLY, description() + " is read-only");
    }

    @Override
    public void close() {
        cache.close();
    }
}
