package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.block.clientlib.NativeLibrary;
import dev.lockstep.block.clientlib.NativeLibrary.Function;
import dev.lockstep.block.clientlib.NativeLibrary.Returns;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteOrder;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// Bindings for the part of `librados.h` and `librbd.h` that disks need. Clusters, pools, images
/// and strings are passed as addresses.
final class Librbd {
    /// The result of [#listData] if it stopped at its limit. No error has this number.
    static final int LISTING_FULL = -10_000;

    private static volatile @Nullable Librbd loaded;

    private final NativeLibrary rados;
    private final NativeLibrary rbd;

    // int rbd_aio_create_completion(void *, rbd_callback_t, rbd_completion_t *)
    private final Function newCompletion;
    // ssize_t rbd_aio_get_return_value(rbd_completion_t)
    private final Function resultOf;
    // void rbd_aio_release(rbd_completion_t)
    private final Function release;
    // int rbd_aio_read(rbd_image_t, uint64_t offset, size_t, char *, rbd_completion_t)
    final Function read;
    // int rbd_aio_write(rbd_image_t, uint64_t offset, size_t, const char *, rbd_completion_t)
    final Function write;
    // int rbd_aio_discard(rbd_image_t, uint64_t offset, uint64_t, rbd_completion_t)
    final Function discard;
    // int rbd_aio_write_zeroes(rbd_image_t, uint64_t, size_t, rbd_completion_t, int, int)
    final Function zero;
    // int rbd_aio_flush(rbd_image_t, rbd_completion_t)
    final Function flush;

    private final long onCompletion;
    private final long listed;

    /// The results of the running [#listData] calls, by the ID of the calling thread.
    private final Map<Long, Listing> listings = new ConcurrentHashMap<>();

    private record Listing(List<Extent> data, int max) {}

    private Librbd() throws BlockException {
        rados = NativeLibrary.load("librados.so.2", "Ceph", "librados2");
        rbd = NativeLibrary.load("librbd.so.1", "Ceph", "librbd1");
        newCompletion = rbd.find("rbd_aio_create_completion", Returns.STATUS);
        resultOf = rbd.find("rbd_aio_get_return_value", Returns.STATUS);
        release = rbd.find("rbd_aio_release", Returns.STATUS);
        read = rbd.find("rbd_aio_read", Returns.STATUS);
        write = rbd.find("rbd_aio_write", Returns.STATUS);
        discard = rbd.find("rbd_aio_discard", Returns.STATUS);
        zero = rbd.find("rbd_aio_write_zeroes", Returns.STATUS);
        flush = rbd.find("rbd_aio_flush", Returns.STATUS);
        // void (*rbd_callback_t)(rbd_completion_t, void *)
        onCompletion = Answer.callback((completion, token, _, _, _) -> {
            long result = resultOf.call(completion);
            long _ = release.call(completion);
            Answer.give(token, result);
            return 0;
        });
        // int (*)(uint64_t offset, size_t length, int exists, void *)
        listed = Answer.callback((offset, length, exists, thread, _) -> {
            Listing listing = listings.get(thread);
            if (listing == null || (int) exists == 0) {
                return 0;
            }
            add(listing.data(), offset, length);
            return listing.data().size() >= listing.max() ? LISTING_FULL : 0;
        });
    }

    /// Merges adjacent objects into one extent, since an image can have millions of objects.
    private static void add(List<Extent> data, long offset, long length) {
        boolean joins = !data.isEmpty() && data.getLast().end() == offset;
        long start = joins ? data.removeLast().offset() : offset;
        data.add(Extent.of(start, offset + length - start, Extent.Kind.DATA));
    }

    /// Loads the libraries on first use.
    ///
    /// @throws BlockException if they are not installed
    static Librbd load() throws BlockException {
        Librbd found = loaded;
        if (found == null) {
            found = new Librbd();
            loaded = found;
        }
        return found;
    }

    /// Looks up and calls a rarely used function. Returns a negated error number on failure.
    long call(String name, long... arguments) throws BlockException {
        NativeLibrary library = name.startsWith("rbd_") ? rbd : rados;
        return library.find(name, Returns.STATUS).call(arguments);
    }

    /// Submits a request whose completion is reported under `token`.
    long begin(long token, Beginning request) {
        long completion;
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment place = arena.allocate(Long.BYTES, Long.BYTES);
            long refused = newCompletion.call(token, onCompletion, place.address());
            if (refused < 0) {
                return refused;
            }
            completion = valueAt(place);
        }
        long refused = request.begin(completion);
        if (refused < 0) {
            long _ = release.call(completion);
        }
        return refused;
    }

    /// Reads a 64-bit output parameter.
    static long valueAt(MemorySegment place) {
        return place.asByteBuffer().order(ByteOrder.nativeOrder()).getLong(0);
    }

    /// A call with an `rbd_completion_t`.
    @FunctionalInterface
    interface Beginning {
        long begin(long completion);
    }

    /// Adds the existing objects of a range to `data`, as at most `max` extents.
    ///
    /// @return [#LISTING_FULL] if it reached `max`, or a negated error number on failure
    long listData(long image, long offset, long length, List<Extent> data, int max) throws BlockException {
        long thread = Thread.currentThread().threadId();
        listings.put(thread, new Listing(data, max));
        try {
            return call("rbd_diff_iterate2", image, 0, offset, length, 1, 1, listed, thread);
        } finally {
            listings.remove(thread);
        }
    }
}
