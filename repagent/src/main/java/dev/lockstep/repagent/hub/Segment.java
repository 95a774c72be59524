package dev.lockstep.repagent.hub;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// A piece of the journal: what clusters held when it began, of those that were overwritten before
/// the next one began. Any thread may read it.
interface Segment {
    /// Which numbers it covers; more than one if segments were merged.
    Span span();

    /// The moment at which it began, or null if the disks were not those of a moment.
    @Nullable
    RecoveryPoint start();

    /// Whether there may be a run between two keys; false if there is none. It costs no I/O.
    default boolean mayHave(long from, long to) {
        return true;
    }

    /// The first run that ends after a key, or null if there is none.
    ///
    /// @throws java.nio.file.NoSuchFileException if it was merged with others or dropped
    @Nullable
    SavedRun next(long key) throws IOException;

    /// Fills the buffer with saved bytes.
    ///
    /// @param position [SavedRun#position]
    /// @throws java.nio.file.NoSuchFileException if it was merged with others or dropped
    void read(long position, ByteBuffer target) throws IOException;

    /// How many runs it has.
    int runs();

    /// What its file takes.
    long bytes();

    /// The numbers of segments that a file is made of, which are its name.
    record Span(long first, long last) {
        private static final Pattern NAME = Pattern.compile("undo-([0-9a-f]{16})-([0-9a-f]{16})");

        static Span of(long number) {
            return new Span(number, number);
        }

        /// Null if the file is no segment.
        static @Nullable Span parse(String fileName) {
            Matcher name = NAME.matcher(fileName);
            return name.matches()
                    ? new Span(Long.parseUnsignedLong(name.group(1), 16), Long.parseUnsignedLong(name.group(2), 16))
                    : null;
        }

        String fileName() {
            return "undo-%016x-%016x".formatted(first, last);
        }

        boolean isMerged() {
            return first != last;
        }

        /// What to say of a file that no crash can have left so.
        IOException damaged() {
            return new IOException(
                    "%s in the machine's folder is damaged: restore that file, or delete it and all undo files before it, and lose the moments up to it"
                            .formatted(fileName()));
        }
    }
}
