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

/// The part of librados.h and librbd.h that disks need. Clusters, pools, images and texts are
/// addresses.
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

    private final long answered;
    private final long listed;

    /// What [#listData] is told, by the thread that asked.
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
        answered = Answer.callback((completion, token, _, _, _) -> {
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

    /// Objects that follow each other are one extent: a disk has millions.
    private static void add(List<Extent> data, long offset, long length) {
        boolean joins = !data.isEmpty() && data.getLast().end() == offset;
        long start = joins ? data.removeLast().offset() : offset;
        data.add(Extent.of(start, offset + length - start, Extent.Kind.DATA));
    }

    /// The libraries, which are looked for when they are first needed.
    ///
    /// @throws BlockException if the machine has none
    static Librbd load() throws BlockException {
        Librbd found = loaded;
        if (found == null) {
            found = new Librbd();
            loaded = found;
        }
        return found;
    }

    /// A function that is called rarely, and returns minus an error number if it fails.
    long call(String name, long... arguments) throws BlockException {
        NativeLibrary library = name.startsWith("rbd_") ? rbd : rados;
        return library.find(name, Returns.STATUS).call(arguments);
    }

    /// Hands a request to the library, which answers the token.
    long begin(long token, Beginning request) {
        long completion;
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment place = arena.allocate(Long.BYTES, Long.BYTES);
            long refused = newCompletion.call(token, answered, place.address());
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

    /// What a call left where it was told to.
    static long valueAt(MemorySegment place) {
        return place.asByteBuffer().order(ByteOrder.nativeOrder()).getLong(0);
    }

    /// A call with an `rbd_completion_t`.
    @FunctionalInterface
    interface Beginning {
        long begin(long completion);
    }

    /// Finds the objects of a range that exist.
    ///
    /// @return minus an error number if that failed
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
