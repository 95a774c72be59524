package dev.lockstep.block.http;

import dev.lockstep.block.Budgets;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Fetches a file in blocks, with parallel requests. Thread-safe.
///
/// The read-ahead grows with the number of cached blocks directly before a read. Unlike a comparison with the previous
/// read, that also works for parallel readers, and for a format that alternates between its tables and its data.
/// All files share one pool of blocks, so an image with many extents or backing files needs no more memory.
final class ReadAheadCache {
    private static final int BLOCK_BYTES = 256 << 10;
    private static final int BLOCKS_MAX = Math.clamp(Budgets.HTTP_CACHE / BLOCK_BYTES, 16, 256);
    private static final int STOP_MILLIS = 2000;
    private static final int REQUEST_BLOCKS = 8;

    /// The parallel requests for one file. Read-ahead leaves some to the reads that are waiting.
    private static final int REQUESTS_MAX = 24;

    private static final int AHEAD_REQUESTS_MAX = 16;

    /// The least recently used block comes first. Its monitor guards all mutable state, except a buffer being filled.
    private static final Map<Key, Block> POOL = new LinkedHashMap<>(16, 0.75f, true);

    private final HttpFile file;
    private final long aheadMax;
    private final Set<Thread> requests = new HashSet<>();

    private record Key(HttpFile file, long index) {}

    private static final class Block {
        final byte[] bytes;
        final ByteBuffer data;
        final CountDownLatch done = new CountDownLatch(1);
        boolean wasRead;

        @Nullable
        IOException failure;

        Block(byte[] bytes, long length) {
            this.bytes = bytes;
            data = ByteBuffer.wrap(bytes, 0, (int) Math.min(BLOCK_BYTES, length));
        }

        boolean isFull() {
            return done.getCount() == 0 && failure == null;
        }
    }

    ReadAheadCache(HttpFile file, long readaheadBytes) {
        this.file = file;
        aheadMax = Math.min(Math.ceilDiv(readaheadBytes, BLOCK_BYTES), BLOCKS_MAX / 2);
    }

    /// Reads at most to the end of a block, and returns the number of bytes. A failure is not cached.
    ///
    /// @param isStopping whether to give up on a server that is slow to respond
    int read(long offset, ByteBuffer target, BooleanSupplier isStopping) throws IOException, InterruptedException {
        Key key = new Key(file, offset / BLOCK_BYTES);
        while (true) {
            Block block;
            synchronized (POOL) {
                start(key.index(), Math.ceilDiv(offset + target.remaining(), BLOCK_BYTES), REQUESTS_MAX);
                block = POOL.get(key);
                if (block == null) {
                    POOL.wait(STOP_MILLIS);
                    failIf(isStopping);
                    continue;
                }
                if (block.isFull()) {
                    int position = (int) (offset % BLOCK_BYTES);
                    int count = Math.min(target.remaining(), block.data.limit() - position);
                    target.put(block.bytes, position, count);
                    if (!block.wasRead) {
                        block.wasRead = true;
                        readAhead(key.index());
                    }
                    return count;
                }
            }
            while (!block.done.await(STOP_MILLIS, TimeUnit.MILLISECONDS)) {
                failIf(isStopping);
            }
            if (block.failure != null) {
                throw block.failure;
            }
        }
    }

    private static void failIf(BooleanSupplier isStopping) throws IOException {
        if (isStopping.getAsBoolean()) {
            throw new IOException("the server does not respond");
        }
    }

    private void readAhead(long index) {
        long ahead = 0;
        for (long before = index - 1; ahead < aheadMax && has(before); before--) {
            ahead = Math.min(aheadMax, ahead + 4);
        }
        long first = index + 1;
        while (first <= index + ahead && has(first)) {
            first++;
        }
        // Unread blocks take at most half of the pool, so that several readers do not evict each other's.
        long room = BLOCKS_MAX / 2;
        for (Block block : POOL.values()) {
            room -= block.wasRead ? 0 : 1;
        }
        long count = Math.min(index + 1 + ahead - first, room);
        start(first, first + count - (ahead > REQUEST_BLOCKS ? count % REQUEST_BLOCKS : 0), AHEAD_REQUESTS_MAX);
    }

    private boolean has(long index) {
        return POOL.containsKey(new Key(file, index));
    }

    /// Requests the missing blocks of `[from, to)`, as far as the pool and the limit on requests allow.
    private void start(long from, long to, int requestsMax) {
        long end = Math.min(Math.min(to, from + BLOCKS_MAX / 2), Math.ceilDiv(file.length(), BLOCK_BYTES));
        for (long index = from; index < end && requests.size() < requestsMax; ) {
            long first = index;
            List<Block> blocks = new ArrayList<>();
            while (index < end && blocks.size() < REQUEST_BLOCKS && !has(index)) {
                Block block = allocate(index);
                if (block == null) {
                    break;
                }
                blocks.add(block);
                index++;
            }
            if (blocks.isEmpty()) {
                index++;
            } else {
                requests.add(Thread.ofVirtual().name("http-request").start(() -> fetch(first, blocks)));
            }
        }
    }

    /// Adds an empty block to the pool. Returns null if all blocks are being filled.
    private @Nullable Block allocate(long index) {
        byte[] bytes = POOL.size() < BLOCKS_MAX ? new byte[BLOCK_BYTES] : null;
        for (var oldest = POOL.values().iterator(); bytes == null && oldest.hasNext(); ) {
            Block old = oldest.next();
            if (old.isFull()) {
                oldest.remove();
                bytes = old.bytes;
            }
        }
        if (bytes == null) {
            return null;
        }
        Block block = new Block(bytes, file.length() - index * BLOCK_BYTES);
        POOL.put(new Key(file, index), block);
        return block;
    }

    private void fetch(long first, List<Block> blocks) {
        IOException failure = null;
        try {
            file.read(
                    first * BLOCK_BYTES,
                    blocks.stream().map(block -> block.data).toList(),
                    index -> blocks.get(index).done.countDown());
        } catch (IOException | RuntimeException e) {
            failure = e instanceof IOException known ? known : new IOException(e);
        } finally {
            synchronized (POOL) {
                for (Block block : blocks) {
                    if (!block.isFull()) {
                        block.failure = failure != null ? failure : new IOException("the request was aborted");
                        POOL.values().remove(block);
                        block.done.countDown();
                    }
                }
                requests.remove(Thread.currentThread());
                POOL.notifyAll();
            }
        }
    }

    /// Cancels the read-ahead, and releases this file's blocks.
    void close() {
        synchronized (POOL) {
            requests.forEach(Thread::interrupt);
            POOL.keySet().removeIf(key -> key.file().equals(file));
        }
    }
}
