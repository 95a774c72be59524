package dev.lockstep.block.http;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Change.Opening;
import dev.lockstep.block.graph.Drainable;
import dev.lockstep.block.graph.Reopenable;
import java.io.IOException;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.slf4j.LoggerFactory;

/// A read-only file on a web server. As with a local file, zeroes pad it to a multiple of 512 bytes.
public final class HttpDevice implements BlockDevice, Drainable, Reopenable {
    /// The files of the nodes that this thread is reopening, by [#key].
    private static final ScopedValue<Map<String, HttpFile>> HELD = ScopedValue.newInstance();

    private static volatile boolean isExiting;

    private final HttpEndpoint endpoint;
    private final HttpFile file;
    private final ReadAheadCache cache;
    private volatile boolean isStopping;

    private interface Attempt<T> {
        T run() throws IOException, InterruptedException;
    }

    /// Opens the file.
    public HttpDevice(HttpEndpoint endpoint, long readaheadBytes) throws BlockException {
        this.endpoint = endpoint;
        HttpFile held = HELD.orElse(Map.of()).get(key());
        file = held != null
                ? new HttpFile(endpoint, held)
                : retry(Math.min(endpoint.retrySeconds, endpoint.timeoutSeconds), () -> new HttpFile(endpoint));
        cache = new ReadAheadCache(file, readaheadBytes);
        if (!file.version().hasValidator()) {
            LoggerFactory.getLogger(HttpDevice.class)
                    .warn("{} has neither ETag nor Last-Modified, so only a change of its size is detected", endpoint);
        }
    }

    /// The credentials for a stored name may change while its file is open.
    private String key() {
        return StoredNames.withoutCredentials(endpoint.url.toString());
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
            at += retry(endpoint.retrySeconds, () -> cache.read(start, target, this::isStopping));
        }
        target.put(new byte[target.remaining()]);
    }

    /// Repeats an attempt for `limitSeconds`, or as long as a read if the server has asked for a pause.
    private <T> T retry(int limitSeconds, Attempt<T> attempt) throws BlockException {
        try {
            long failedNanos = 0;
            for (int failures = 0; ; failures++) {
                try {
                    return attempt.run();
                } catch (BlockException e) {
                    throw e.again();
                } catch (IOException e) {
                    if (isStopping()) {
                        throw endpoint.failure(e.getMessage() + " (not retried, because Lockstep is stopping)");
                    }
                    int seconds = e instanceof HttpEndpoint.BusyException ? endpoint.retrySeconds : limitSeconds;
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

    /// Makes all devices give up on unresponsive servers, because the process is exiting.
    public static void beginExit() {
        isExiting = true;
    }

    private boolean isStopping() {
        return isStopping || isExiting;
    }

    @Override
    public void beginStop() {
        isStopping = true;
    }

    @Override
    public void beginDrain() {}

    @Override
    public void endDrain() {}

    /// Keeps the version, so that reopening neither accepts a changed file nor needs the server.
    @Override
    public Hold hold() {
        return new Hold() {
            @Override
            public Opening within(Opening opening) {
                return () -> {
                    Map<String, HttpFile> all = new HashMap<>(HELD.orElse(Map.of()));
                    all.put(key(), file);
                    return ScopedValue.where(HELD, all).call(opening::open);
                };
            }

            @Override
            public void close() {}
        };
    }

    @Override
    public void close() {
        cache.close();
    }
}
