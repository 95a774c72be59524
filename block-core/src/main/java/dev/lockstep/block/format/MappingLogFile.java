package dev.lockstep.block.format;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;
import static java.nio.file.StandardOpenOption.READ;
import static java.nio.file.StandardOpenOption.WRITE;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.lang.invoke.VarHandle;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.FileChannel;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The memory-mapped file of a [MappingLog]; `docs/design/mapping-log.md` has the format. Not thread-safe.
///
/// A killed process leaves exactly the stores that it has executed. Records are therefore written first, and then
/// published by one store of the range, and they need no checksum.
///
/// A store hangs in its page fault while the file system is frozen. In Java code, that would stop the whole process at
/// its next garbage collection, so the C library makes every store. It copies an aligned word in one piece.
/// After XFS has shut down, that page fault raises `SIGBUS`, which is fatal in native code. A store therefore checks
/// first that `fstat` succeeds. `MADV_POPULATE_WRITE` is no substitute: a freeze makes it block every `mmap` call.
final class MappingLogFile {
    private static final long MAGIC = 0x474f4c50414d534cL; // LSMAPLOG
    private static final long VERSION = 1;

    /// The indexes of the header's 64-bit words.
    private static final int VERSION_AT = 1;

    private static final int ORIGIN_AT = 2;
    private static final int TOKEN_AT = 3;
    private static final int RANGE_AT = 4;
    private static final int EARLIEST_AT = 5;
    private static final int LATEST_AT = 6;
    private static final int SERVERS_AT = 7;

    private static final int HEADER_WORDS = 32;

    /// The most exports that a log can depend on.
    static final int SERVERS_MAX = HEADER_WORDS - SERVERS_AT;

    private static final int RECORD_WORDS = 3;
    private static final int FIRST_BYTES = 256 << 10;
    private static final int BYTES_MAX = 16 << 20;

    /// How long a check of the file system covers the stores to the header, whose page faults only after a write-back.
    private static final long HEADER_CHECK_NANOS = 1_000_000;

    private static final Libc.Function MEMMOVE = Libc.function("memmove");

    /// The words of the next store.
    private final MemorySegment staged = Arena.ofAuto().allocate(ValueLayout.JAVA_LONG, RECORD_WORDS);

    private final MemorySegment errno = Arena.ofAuto().allocate(Libc.ERRNO_BYTES, Libc.ERRNO_BYTES);
    private final Path path;
    private final Object inode;
    private final FileChannel channel;

    /// The file, for `fstat`. An interrupt would close the channel in that call.
    private final RandomAccessFile probe;

    private Mapping mapping;

    /// The valid records are those from `first` to `end`, exclusive.
    private int first;

    private int end;

    /// Whether the file system has shut down. No further store is made, and the log counts as full.
    private boolean hasFailed;

    private long checkedNanos = System.nanoTime();

    /// The contents of a log that a process has left.
    ///
    /// @param servers see [MappingLogStorage#servers]
    /// @param earliestMillis the lower bound of the image's modification time
    /// @param latestMillis its upper bound
    record Contents(
            long origin,
            int token,
            Set<Long> servers,
            long earliestMillis,
            long latestMillis,
            List<MappingLog.Change> changes) {}

    record Mapping(Arena arena, MemorySegment memory) {}

    /// Initializes an empty file, and locks it for as long as this process has it open.
    MappingLogFile(Path path, long origin, int token, Set<Long> servers) throws IOException {
        this.path = path;
        inode = Files.getAttribute(path, "unix:ino");
        channel = FileChannel.open(path, READ, WRITE, NOFOLLOW_LINKS);
        try {
            var _ = channel.tryLock();
            mapping = map(FIRST_BYTES);
            probe = new RandomAccessFile(path.toFile(), "r");
        } catch (IOException e) {
            channel.close();
            throw e;
        }
        put(VERSION_AT, VERSION);
        put(ORIGIN_AT, origin);
        put(TOKEN_AT, token);
        int at = SERVERS_AT;
        for (long server : servers) {
            put(at++, server);
        }
        put(0, MAGIC);
    }

    /// Reads a log. Returns null if it has no valid header, or if a running process has it open.
    static @Nullable Contents read(Path path) throws IOException {
        try (FileChannel file = FileChannel.open(path, READ, NOFOLLOW_LINKS)) {
            if (file.tryLock(0, Long.MAX_VALUE, true) == null) {
                return null;
            }
            ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(file.size(), BYTES_MAX));
            for (int count = 1; count > 0; ) {
                count = file.read(bytes);
            }
            var words = bytes.flip().order(ByteOrder.nativeOrder()).asLongBuffer();
            if (words.limit() < HEADER_WORDS || words.get(0) != MAGIC) {
                return null;
            }
            long from = word(words.get(RANGE_AT) >>> Integer.SIZE);
            long to = word(words.get(RANGE_AT) & 0xffff_ffffL);
            if (words.get(VERSION_AT) != VERSION || to > words.limit()) {
                throw new IOException("it is damaged, or a later release has written it");
            }
            List<MappingLog.Change> changes = new ArrayList<>();
            for (int at = (int) Math.min(from, to); at < to; at += RECORD_WORDS) {
                changes.add(new MappingLog.Change(words.get(at), words.get(at + 1), words.get(at + 2)));
            }
            Set<Long> servers = new HashSet<>();
            for (int at = SERVERS_AT; at < HEADER_WORDS; at++) {
                servers.add(words.get(at));
            }
            return new Contents(
                    words.get(ORIGIN_AT),
                    (int) words.get(TOKEN_AT),
                    servers,
                    words.get(EARLIEST_AT),
                    words.get(LATEST_AT),
                    changes);
        } catch (OverlappingFileLockException _) {
            return null;
        }
    }

    /// Lifts the upper bound of a log's times, because its replay is about to write the image.
    static void beginReplay(Path path) throws IOException {
        try (FileChannel file = FileChannel.open(path, WRITE, NOFOLLOW_LINKS)) {
            ByteBuffer never = ByteBuffer.allocate(Long.BYTES).order(ByteOrder.nativeOrder());
            int _ = file.write(never.putLong(0, Long.MAX_VALUE), LATEST_AT * Long.BYTES);
        }
    }

    /// Deletes a log, or empties it if the directory does not permit that.
    static void remove(Path path) throws IOException {
        try {
            Files.deleteIfExists(path);
        } catch (IOException _) {
            try (FileChannel file = FileChannel.open(path, WRITE, NOFOLLOW_LINKS)) {
                file.truncate(0);
            }
        }
    }

    private static long word(long record) {
        return HEADER_WORDS + record * RECORD_WORDS;
    }

    /// Writes zeroes before it maps them, so that a lack of space is an exception here and not a signal later.
    @SuppressWarnings("MustBeClosedChecker") // closed when the mapping is replaced or deleted
    private Mapping map(long bytes) throws IOException {
        ByteBuffer zeroes = ByteBuffer.allocate(FIRST_BYTES);
        for (long at = channel.size(); at < bytes; ) {
            at += channel.write(zeroes.clear(), at);
        }
        Arena arena = Arena.ofShared();
        return new Mapping(arena, channel.map(FileChannel.MapMode.READ_WRITE, 0, bytes, arena));
    }

    /// Maps a file of twice the size for [#use]. Records may be appended meanwhile.
    Mapping enlarge() throws IOException {
        return map(2 * mapping.memory().byteSize());
    }

    /// Switches to a mapping from [#enlarge].
    void use(Mapping larger) {
        mapping.arena().close();
        mapping = larger;
    }

    boolean canGrow() {
        return mapping.memory().byteSize() < BYTES_MAX;
    }

    /// Returns how many more records fit.
    int free() {
        return hasFailed ? 0 : (int) (mapping.memory().byteSize() / Long.BYTES - word(end)) / RECORD_WORDS;
    }

    /// Returns the number of valid records.
    int count() {
        return end - first;
    }

    void append(long key, long one, long other) {
        stage(0, key);
        stage(1, one);
        stage(2, other);
        store(word(end), staged.address(), RECORD_WORDS);
        publish(first, end + 1);
    }

    /// Drops the oldest records. The others move to the front if that overwrites none of them.
    void drop(int records) {
        publish(first + records, end);
        if (count() <= first) {
            store(word(0), mapping.memory().address() + word(first) * Long.BYTES, word(end) - word(first));
            publish(0, count());
        }
    }

    private void publish(int from, int to) {
        assert from <= to;
        first = from;
        end = to;
        VarHandle.storeStoreFence();
        put(RANGE_AT, ((long) from << Integer.SIZE) | to);
        VarHandle.storeStoreFence();
    }

    void setTimes(long earliestMillis, long latestMillis) {
        stage(0, earliestMillis);
        stage(LATEST_AT - EARLIEST_AT, latestMillis);
        store(EARLIEST_AT, staged.address(), 2);
    }

    private void put(long word, long value) {
        stage(0, value);
        store(word, staged.address(), 1);
    }

    private void stage(int index, long value) {
        staged.setAtIndex(ValueLayout.JAVA_LONG, index, value);
    }

    /// Copies words from an address to an index of the file.
    private void store(long word, long source, long words) {
        MemorySegment target = mapping.memory().asSlice(word * Long.BYTES, words * Long.BYTES);
        if (!target.scope().isAlive()) {
            throw new IllegalStateException(path + " is no longer mapped");
        }
        long now = System.nanoTime();
        if (word >= HEADER_WORDS || now - checkedNanos >= HEADER_CHECK_NANOS) {
            checkedNanos = now;
            hasFailed = hasFailed || hasShutDown();
        }
        if (!hasFailed) {
            long _ = MEMMOVE.call(errno, target.address(), source, target.byteSize(), 0, 0, 0);
        }
    }

    private boolean hasShutDown() {
        try {
            long _ = probe.length();
            return false;
        } catch (IOException _) {
            return true;
        }
    }

    /// Closes and deletes the file.
    ///
    /// @return false if another process has taken the image over, and has deleted the file before
    boolean delete() throws IOException {
        publish(0, 0);
        mapping.arena().close();
        try (channel;
                probe) {
            boolean isOwn =
                    Files.exists(path) && Files.getAttribute(path, "unix:ino").equals(inode);
            if (isOwn) {
                remove(path);
            }
            return isOwn;
        }
    }
}
