package dev.lockstep.backup;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.security.DigestOutputStream;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Uploads an image in parts of equal size, or with one request if it has only one part.
///
/// A part waits in a temporary file until the server has confirmed it, so memory does not depend on the part size.
final class S3Upload implements Upload {
    private static final int PARTS_MAX = 10_000;

    /// S3 requires 5 MiB of every part but the last.
    private static final long PART_BYTES_MIN = 16 << 20;

    private static final long PART_BYTES_MAX = 5L << 30;
    private static final int PARALLEL_PARTS = 4;
    private static final int COPY_BYTES = 128 << 10;

    private final Bucket bucket;
    private final String key;
    private final Interruption.Task lockCheck;
    private final long partBytes;
    private final String writeId = Manifest.randomId(16);
    private final Semaphore connections = new Semaphore(PARALLEL_PARTS, true);
    private final Map<Integer, String> etags = new ConcurrentSkipListMap<>();
    private final FutureTask<String> uploadId;

    /// Whether the server may hold parts of this upload.
    private final AtomicBoolean unfinished = new AtomicBoolean();

    /// Guards the fields below, and is notified when they change.
    private final Object lock = new Object();

    private final Map<Integer, Part> parts = new HashMap<>();
    private final Set<Thread> senders = new HashSet<>();

    /// The bytes that have been written but not yet sent.
    private long backlog;

    private @Nullable IOException failure;

    private static final class Part {
        final ScratchFile file;
        long written;
        long sent;

        Part(ScratchFile file) {
            this.file = file;
        }
    }

    /// @param lockCheck throws if another writer has taken over
    S3Upload(Bucket bucket, String key, long bytesMax, Interruption.Task lockCheck) throws IOException {
        this.bucket = bucket;
        this.key = key;
        this.lockCheck = lockCheck;
        partBytes = partBytes(bytesMax);
        if (partBytes > PART_BYTES_MAX) {
            throw new IOException("cannot upload %s: it may reach %s, and an S3 object has at most %s. Use a directory"
                    .formatted(bucket.describe(key), Sizes.human(bytesMax), Sizes.human(PARTS_MAX * PART_BYTES_MAX)));
        }
        uploadId = new FutureTask<>(() -> bucket.startUpload(key, writeId));
    }

    static long partBytes(long bytesMax) {
        return Math.max(
                PART_BYTES_MIN, Math.ceilDiv(bytesMax, (long) PARTS_MAX * Checksum.CHUNK_BYTES) * Checksum.CHUNK_BYTES);
    }

    /// Writers proceed as bytes are sent, not as parts complete, so a guest's write never waits for a whole part.
    @Override
    public void awaitCapacity() throws IOException {
        await(() ->
                senders.isEmpty() || (backlog < PARALLEL_PARTS * partBytes && senders.size() <= 2 * PARALLEL_PARTS));
    }

    private void await(Supplier<Boolean> condition) throws IOException {
        synchronized (lock) {
            try {
                while (failure == null && !condition.get()) {
                    lock.wait();
                }
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
                throw new InterruptedIOException("interrupted");
            }
            if (failure != null) {
                throw failure;
            }
        }
    }

    @Override
    public void write(long offset, ByteBuffer chunk) throws IOException {
        int index = (int) (offset / partBytes);
        int length = chunk.remaining();
        Part part = part(index);
        part.file.write(offset % partBytes, chunk);
        synchronized (lock) {
            part.written += length;
            // The first part has the header, so it is complete only at the end.
            backlog += index == 0 ? 0 : length;
            if (part.written == partBytes) {
                startSender(index, part);
            }
        }
    }

    private Part part(int index) throws IOException {
        synchronized (lock) {
            Part part = parts.get(index);
            if (part != null) {
                return part;
            }
        }
        Part created = new Part(new ScratchFile(partBytes));
        Part part;
        synchronized (lock) {
            part = failure == null ? parts.computeIfAbsent(index, _ -> created) : null;
        }
        if (part != created) {
            created.file.close();
            await(() -> true);
        }
        return Objects.requireNonNull(part);
    }

    /// Requires the lock.
    private void startSender(int index, Part part) {
        if (failure != null) {
            return;
        }
        unfinished.set(true);
        senders.add(Thread.ofVirtual().name("s3-part").start(() -> {
            IOException error = null;
            try {
                send(index, part);
            } catch (IOException e) {
                error = e;
            } catch (ExecutionException e) {
                error = e.getCause() instanceof IOException cause ? cause : new IOException(e);
            } catch (InterruptedException | RuntimeException e) {
                error = new IOException(e);
            }
            part.file.close();
            synchronized (lock) {
                failure = failure == null ? error : failure;
                parts.remove(index);
                senders.remove(Thread.currentThread());
                lock.notifyAll();
            }
        }));
    }

    private void send(int index, Part part) throws IOException, InterruptedException, ExecutionException {
        connections.acquire();
        try {
            uploadId.run();
            etags.put(index, bucket.uploadPart(key, uploadId.get(), index + 1, payload(part)));
        } finally {
            connections.release();
        }
    }

    private Payload payload(Part part) {
        long length = part.written;
        return new Payload(length, out -> {
            ByteBuffer buffer = ByteBuffer.allocate(COPY_BYTES);
            for (long at = 0; at < length; ) {
                int count = (int) Math.min(COPY_BYTES, length - at);
                out.write(part.file.read(at, buffer.clear().limit(count)).array(), 0, count);
                at += count;
                // Hashing a payload for its signature sends nothing.
                if (!(out instanceof DigestOutputStream)) {
                    countSent(part, at);
                }
            }
        });
    }

    private void countSent(Part part, long sent) {
        synchronized (lock) {
            backlog -= Math.max(0, sent - part.sent);
            part.sent = Math.max(part.sent, sent);
            if (sent % Checksum.CHUNK_BYTES == 0) {
                lock.notifyAll();
            }
        }
    }

    @Override
    public void finish(Manifest.Image entry) throws IOException {
        try {
            boolean created = entry.bytes() < partBytes ? putWhole() : complete((int) (entry.bytes() / partBytes));
            if (!created) {
                lockCheck.run();
                throw new IOException(
                        "cannot upload %s: the object exists, or its upload was aborted. Run the backup again"
                                .formatted(bucket.describe(key)));
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("interrupted");
        } catch (ExecutionException e) {
            throw new IOException(e.getCause());
        }
    }

    private boolean putWhole() throws IOException, InterruptedException {
        lockCheck.run();
        return bucket.put(key, payload(part(0)), null, writeId) != null;
    }

    /// @param last the index of the part that is shorter than the others, if there is one
    private boolean complete(int last) throws IOException, InterruptedException, ExecutionException {
        synchronized (lock) {
            Part rest = parts.get(last);
            if (rest != null) {
                startSender(last, rest);
            }
        }
        await(senders::isEmpty);
        lockCheck.run();
        boolean created = bucket.completeUpload(key, uploadId.get(), etags.values(), writeId);
        // A repeated request may have started a second upload.
        bucket.abortUploads(key);
        unfinished.set(false);
        return created;
    }

    @Override
    public void cancel() {
        synchronized (lock) {
            failure = failure == null
                    ? new IOException("the upload of %s was cancelled".formatted(bucket.describe(key)))
                    : failure;
            senders.forEach(Thread::interrupt);
            lock.notifyAll();
        }
    }

    @Override
    public void close() {
        cancel();
        List<Part> open;
        synchronized (lock) {
            open = List.copyOf(parts.values());
            parts.clear();
        }
        open.forEach(part -> part.file.close());
        if (unfinished.getAndSet(false)) {
            // A writer that has been taken over cannot clean up the repository, but this name is its own.
            Interruption.attempt(() -> {
                if (uploadId.state() == Future.State.SUCCESS) {
                    // This needs no right to list uploads.
                    bucket.abortUpload(key, uploadId.resultNow());
                }
                bucket.abortUploads(key);
            });
        }
    }
}
