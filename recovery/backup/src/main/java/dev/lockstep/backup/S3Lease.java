package dev.lockstep.backup;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Exception;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The object `lock`, which a writer renews so that others do not take the repository over.
final class S3Lease implements AutoCloseable {
    /// The write ID of a lease whose writer has finished, but may not delete objects.
    private static final String RELEASED = "released";

    private final Bucket bucket;
    private final String key;
    private final String token = Manifest.randomId(16);
    private final AtomicLong renewals = new AtomicLong();
    private final Heartbeat heartbeat;

    /// Acquires the lease. If another writer has it, waits until that one renews or releases it, or it expires.
    S3Lease(Bucket bucket, String key, Object repository) throws IOException {
        this.bucket = bucket;
        this.key = key;
        Bucket.Stat held = awaitExpiry(repository);
        if (!write(held == null ? null : held.etag())) {
            throw RepositoryBusyException.inUse(repository);
        }
        if (write(null) || write("\"%s\"".formatted("0".repeat(32)))) {
            release();
            throw new IOException(
                    "cannot write to %s: the server ignores %s".formatted(repository, S3Exception.NEEDS_CONDITIONS));
        }
        heartbeat = new Heartbeat(() -> {
            Bucket.Stat current = own();
            if (current != null) {
                boolean _ = write(current.etag());
            }
        });
    }

    private Bucket.@Nullable Stat awaitExpiry(Object repository) throws IOException {
        Bucket.Stat held = bucket.stat(key);
        // Counted here, so that a server whose clock has stepped back cannot prolong the wait.
        long seconds = held == null
                ? 0
                : Storage.LEASE.toSeconds() - Math.max(0, held.age().toSeconds());
        for (; held != null && !held.writeId().equals(RELEASED) && seconds > 0; seconds--) {
            Interruption.pause(Duration.ofSeconds(1));
            Bucket.Stat now = bucket.stat(key);
            if (now != null && !now.writeId().equals(RELEASED) && !now.etag().equals(held.etag())) {
                throw RepositoryBusyException.inUse(repository);
            }
            held = now;
        }
        return held;
    }

    private boolean write(@Nullable String etag) throws IOException {
        String id = token + "-" + renewals.incrementAndGet();
        return bucket.put(key, Payload.of(id.getBytes(StandardCharsets.UTF_8)), etag, id) != null;
    }

    private Bucket.@Nullable Stat own() throws IOException {
        Bucket.Stat current = bucket.stat(key);
        return current != null && current.writeId().startsWith(token) ? current : null;
    }

    @Override
    public void close() {
        heartbeat.close();
        release();
    }

    private void release() {
        Interruption.attempt(() -> {
            Bucket.Stat current = own();
            if (current != null) {
                try {
                    boolean _ = bucket.delete(key);
                } catch (S3Exception _) {
                    String _ = bucket.put(
                            key, Payload.of(token.getBytes(StandardCharsets.UTF_8)), current.etag(), RELEASED);
                }
            }
        });
    }
}
