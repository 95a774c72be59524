package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileContents;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// One file of the journal. It holds the before-images of the clusters that were overwritten between its start and
/// the start of the next segment. Any thread may read it.
public interface Segment {
    /// The cause of damage for a run that is [SavedRun#LOST].
    String LOST_DATA = "it lacks data that was damaged in the image and then overwritten";

    /// The cause of damage for a file that something else has deleted.
    String MISSING = "the file is missing";

    /// Returns the segment numbers that it covers: several if it is the result of a merge.
    Span span();

    /// Returns the recovery point at its start, or null if the images were not at one.
    @Nullable
    StartPoint start();

    /// Returns false if there is certainly no run between two keys. Does no I/O.
    default boolean mayHave(long from, long to) {
        return true;
    }

    /// Returns the first run that ends after a key, or null if there is none.
    ///
    /// @throws java.nio.file.NoSuchFileException if the segment was merged or dropped
    @Nullable
    SavedRun next(long key) throws IOException;

    /// Fills the buffer with before-images of a run, after verifying their checksum.
    ///
    /// @param skip the offset in the run, in bytes
    /// @throws java.nio.file.NoSuchFileException if the segment was merged or dropped
    /// @throws BlockException with `CORRUPT` if the data is damaged
    void read(SavedRun run, long skip, ByteBuffer target) throws IOException;

    /// Reads the whole file and verifies every checksum. [#damage] has the result.
    ///
    /// @throws java.nio.file.NoSuchFileException if the segment was merged or dropped
    void verify() throws IOException;

    /// Describes the damage or the lost data found so far, or returns null.
    @Nullable
    Damage damage();

    /// Whether the file itself is damaged. A run that is [SavedRun#LOST] does not make it so.
    default boolean isDamaged() {
        Damage found = damage();
        return found != null && !found.problem().equals(LOST_DATA);
    }

    /// Returns the keys of the clusters that are [SavedRun#LOST].
    LongStream lostKeys() throws IOException;

    /// Records damage and returns the error to throw.
    ///
    /// @param cause what is wrong with the file
    BlockException markDamaged(String cause);

    /// Returns the number of runs.
    int runs();

    /// Returns the size of the file.
    long bytes();

    /// Describes damage in this segment.
    default Damage describe(String cause) {
        return new Damage(span().fileName(), cause);
    }

    /// Implements [#read] on the open file.
    default void read(FileContents file, SavedRun run, long skip, ByteBuffer target) throws BlockException {
        if (run.position() == SavedRun.LOST) {
            throw isDamaged() ? describe(LOST_DATA).error() : markDamaged(LOST_DATA);
        }
        long position = run.position() - JournalEntry.HEADER_BYTES;
        JournalEntry entry = JournalEntry.readable(file, position);
        if (entry == null
                || entry.kind() != JournalEntry.Kind.SAVED
                || entry.number() != run.key()
                || entry.data().remaining() != (long) run.count() * SavedRun.CLUSTER_BYTES) {
            throw markDamaged(badEntry(position));
        }
        target.put(entry.data().slice((int) skip, target.remaining()));
    }

    /// Returns the segments from the one numbered `first` on, or an empty list if it is not among them.
    static List<Segment> since(List<Segment> all, long first) {
        for (int index = all.size() - 1; index >= 0; index--) {
            if (all.get(index).span().first() == first) {
                return all.subList(index, all.size());
            }
        }
        return List.of();
    }

    /// Checks that a file is missing because its segment was merged or dropped.
    ///
    /// @throws BlockException with `CORRUPT` if the segment is among the current ones
    static void checkWasRemoved(List<Segment> current, NoSuchFileException missing) throws BlockException {
        for (Segment segment : current) {
            if (String.valueOf(missing.getFile()).endsWith(segment.span().fileName())) {
                throw segment.markDamaged(MISSING);
            }
        }
    }

    /// Verifies the entries between two offsets of the open file.
    ///
    /// @return the first damage, or else [#LOST_DATA] or null
    static @Nullable String checkEntries(FileContents file, long from, long end) {
        String problem = null;
        for (long at = from; at < end; ) {
            JournalEntry entry = JournalEntry.readable(file, at);
            if (entry == null) {
                return badEntry(at);
            }
            if (entry.isLost()) {
                problem = LOST_DATA;
            }
            at += entry.bytes();
        }
        return problem;
    }

    private static String badEntry(long position) {
        return "the entry at offset %d cannot be read or does not match its checksum".formatted(position);
    }

    /// The range of segment numbers in a file, which also forms its name.
    record Span(long first, long last) {
        private static final Pattern NAME = Pattern.compile("undo-([0-9a-f]{16})-([0-9a-f]{16})");

        public static Span of(long number) {
            return new Span(number, number);
        }

        /// Parses a file name. Returns null if it is not that of a segment.
        public static @Nullable Span parse(String fileName) {
            Matcher name = NAME.matcher(fileName);
            return name.matches()
                    ? new Span(Long.parseUnsignedLong(name.group(1), 16), Long.parseUnsignedLong(name.group(2), 16))
                    : null;
        }

        public String fileName() {
            return "undo-%016x-%016x".formatted(first, last);
        }

        public boolean isMerged() {
            return first != last;
        }

        /// Returns the error for damage that prevents the segment from being opened.
        public BlockException damaged() {
            return new BlockException(BlockException.Kind.CORRUPT, fileName() + " is damaged");
        }
    }
}
