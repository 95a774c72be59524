package dev.lockstep.backup;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Exception;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;

/// The object `reader-TOKEN`, which lists the images that a reader needs. Thread-safe.
///
/// A reader writes it and then reads the manifest. A writer replaces the manifest, and reads these objects before it
/// deletes an image. So either the reader does not see the image, or the writer sees the reader.
final class S3ReadLease {
    private static final String NAME = "reader-";

    /// Stands for all images, while the repository is open.
    private static final String ALL = "*";

    /// How long a reader that has stopped renewing its lease delays deletions.
    private static final Duration EXPIRY = Duration.ofMinutes(10);

    private final Bucket bucket;
    private final String key;
    private final Queue<String> held = new ConcurrentLinkedQueue<>(List.of(ALL));

    /// Admits one renewal at a time, so that the object ends with the newest list.
    private final Semaphore renewing = new Semaphore(1);

    private final Heartbeat heartbeat;

    /// Acquires a lease on all images.
    S3ReadLease(Bucket bucket, String prefix) throws IOException, InterruptedException {
        this.bucket = bucket;
        key = prefix + NAME + Manifest.randomId(16);
        renew();
        heartbeat = new Heartbeat(this::renew);
    }

    /// Returns those of some images that a reader needs, and deletes the expired leases.
    static List<String> needed(Bucket bucket, String prefix, List<String> images) throws IOException {
        Set<String> listed = new HashSet<>();
        for (String token : images.isEmpty() ? List.<String>of() : bucket.list(prefix + NAME)) {
            // The prefix of another repository may begin with the same letters.
            String key = prefix + NAME + token;
            Bucket.Stat stat = token.matches("[0-9a-f]+") ? bucket.stat(key) : null;
            if (stat != null && stat.age().compareTo(EXPIRY) > 0) {
                boolean _ = tryDelete(bucket, key);
            } else if (stat != null) {
                Optional.ofNullable(bucket.get(key))
                        .ifPresent(lease ->
                                new String(lease.bytes(), UTF_8).lines().forEach(listed::add));
            }
        }
        return images.stream()
                .filter(image -> listed.contains(ALL) || listed.contains(image))
                .toList();
    }

    /// Keeps an image until the result is closed, which is done once.
    Closeable hold(String image) {
        held.add(image);
        return () -> release(image);
    }

    /// Gives up all images that are not [held][#hold].
    void narrow() {
        if (release(ALL)) {
            Interruption.attempt(this::renew);
        }
    }

    /// Returns whether the lease continues.
    private boolean release(String image) {
        if (held.remove(image) && held.isEmpty()) {
            heartbeat.close();
            Interruption.attempt(this::renew);
        }
        return !held.isEmpty();
    }

    /// Stores the list, or deletes the object if that is empty.
    private void renew() throws IOException, InterruptedException {
        renewing.acquire();
        try {
            String list = String.join("\n", held);
            if (!list.isEmpty() || !tryDelete(bucket, key)) {
                bucket.overwrite(key, Payload.of(list.getBytes(UTF_8)));
            }
        } finally {
            renewing.release();
        }
    }

    private static boolean tryDelete(Bucket bucket, String key) throws IOException {
        try {
            boolean _ = bucket.delete(key);
            return true;
        } catch (S3Exception e) {
            e.rethrowUnless(S3Exception.Kind.FORBIDDEN);
            return false;
        }
    }
}
