package dev.lockstep.backup;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Computes the checksums of a chain's images while they are read, for a merge or for a restore that needs no
/// [Downloads]. An image has its clusters in about the order of the disk, so a copy fetches most chunks once.
/// The views are thread-safe.
final class StreamingVerifier implements AutoCloseable {
    private static final int CHUNK_BYTES = Checksum.CHUNK_BYTES;

    /// Two for each request of a copy.
    private static final int SHARED_CHUNKS = 32;

    /// What each image keeps, so that the full image cannot displace the increments, which are read more slowly.
    private static final int CHUNKS_PER_IMAGE = 2;

    private static final long CHUNKS_MAX = Runtime.getRuntime().maxMemory() / 4 / CHUNK_BYTES;

    private record Chunk(String file, long index) {}

    private final List<View> views = new ArrayList<>();

    /// The least recently used chunk is first. Guarded by itself.
    private final LinkedHashMap<Chunk, FutureTask<ByteBuffer>> cache = new LinkedHashMap<>(SHARED_CHUNKS, 1, true);

    /// Returns a view of an image that hashes what is read.
    Gate observe(String file, Gate image) throws IOException {
        views.add(new View(file, image));
        return Gate.readOnly(views.getLast());
    }

    /// Reads the remaining chunks of the wanted images, and returns one that does not match its checksum, or null.
    @Nullable
    String findMismatch(Manifest manifest, Predicate<String> wanted) throws IOException, InterruptedException {
        for (View view : views.stream().filter(it -> wanted.test(it.file)).toList()) {
            if (!manifest.image(view.file).chunked()) {
                if (!Checksum.matches(Gate.readOnly(view), manifest.image(view.file))) {
                    return view.file;
                }
                continue;
            }
            for (long index = view.hashed.nextClear(0);
                    index < view.hashed.size();
                    index = view.hashed.nextClear(index)) {
                ByteBuffer _ = view.fetch(index);
                Interruption.check();
            }
            if (!Checksum.ofDigests(view.digests, view.size())
                    .equals(manifest.image(view.file).sha256())) {
                return view.file;
            }
        }
        return null;
    }

    @Override
    public void close() {
        views.forEach(view -> view.digests.close());
    }

    /// Evicts a chunk if there are too many. The caller holds the cache's lock.
    private void trimCache() {
        if (cache.size() > Math.min(CHUNKS_MAX, SHARED_CHUNKS + (long) CHUNKS_PER_IMAGE * views.size())) {
            Map<String, Long> counts =
                    cache.keySet().stream().collect(Collectors.groupingBy(Chunk::file, Collectors.counting()));
            cache.remove(cache.keySet().stream()
                    .filter(it -> counts.getOrDefault(it.file(), 0L) > CHUNKS_PER_IMAGE)
                    .findFirst()
                    .orElseGet(cache.sequencedKeySet()::getFirst));
        }
    }

    private final class View extends FilterDevice {
        private final String file;
        private final ClusterBitmap hashed;
        private final ScratchFile digests;

        View(String file, Gate image) throws IOException {
            super(image);
            this.file = file;
            hashed = new ClusterBitmap(Math.ceilDiv(image.size(), CHUNK_BYTES));
            digests = new ScratchFile(hashed.size() * Checksum.DIGEST_BYTES);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            for (long at = offset; target.hasRemaining(); ) {
                int within = (int) (at % CHUNK_BYTES);
                int length = Math.min(target.remaining(), CHUNK_BYTES - within);
                target.put(cached(at / CHUNK_BYTES).slice(within, length));
                at += length;
            }
        }

        private ByteBuffer cached(long index) throws BlockException {
            FutureTask<ByteBuffer> chunk;
            synchronized (cache) {
                chunk = cache.computeIfAbsent(new Chunk(file, index), _ -> new FutureTask<>(() -> fetch(index)));
                trimCache();
            }
            chunk.run();
            try {
                return chunk.get();
            } catch (ExecutionException e) {
                throw e.getCause() instanceof BlockException failure
                        ? failure.again()
                        : new BlockException(BlockException.Kind.IO, e.toString(), e);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                throw new BlockException(BlockException.Kind.IO, "interrupted", e);
            }
        }

        private ByteBuffer fetch(long index) throws BlockException {
            ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(CHUNK_BYTES, size() - index * CHUNK_BYTES));
            child.read(index * CHUNK_BYTES, bytes);
            ByteBuffer digest = ByteBuffer.wrap(Checksum.ofChunk(bytes.flip()));
            long at = index * Checksum.DIGEST_BYTES;
            if (!hashed.get(index)) {
                digests.write(at, digest);
                boolean _ = hashed.set(index);
            } else if (!digests.read(at, ByteBuffer.allocate(Checksum.DIGEST_BYTES))
                    .equals(digest)) {
                throw new BlockException(
                        BlockException.Kind.IO,
                        "two reads of %s have returned different data. Check the server".formatted(file));
            }
            return bytes;
        }
    }
}
