package dev.lockstep.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.io.Verb.Range;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The commands `write`, `writev` and `aio_write`.
final class WriteVerbs {
    /// The default pattern byte.
    private static final int PATTERN_DEFAULT = 0xcd;

    private static final String COMMON = """
         -C: print the statistics as comma-separated numbers
         -P: write this byte instead of 0xcd
         -f: use force unit access (FUA)
         -q: do not print statistics
        """;

    private static final String ZEROES = """
         -z: use a write-zeroes request
         -u: with -z, allow unmapping
        """;

    private static final String WRITE_DETAILS = COMMON + ZEROES + """
         -n: with -z, fail instead of falling back to writing
         -s: use this file's contents as the pattern
         -c: write compressed data
         -p: ignored, for compatibility
         -b: write the VM state (not supported)
        """;

    /// The help text that the asynchronous commands share.
    static final String ASYNC_HELP = """
         The request runs in the background; aio_flush waits for it. A failure is
         printed, but does not change the exit status.
         -i: treat the request as invalid
        """;

    static final List<Verb> ALL = List.of(
            new Verb(
                    "write w",
                    Range.atLeast(2),
                    true,
                    "[-bcCfnquz] [-P pattern | -s source_file] off len",
                    "writes a number of bytes at a specified offset",
                    WRITE_DETAILS,
                    "bcCfnpP:qs:uz",
                    WriteVerbs::write),
            new Verb(
                    "writev",
                    Range.atLeast(2),
                    true,
                    "[-Cfq] [-P pattern] off len [len..]",
                    "writes a number of bytes at a specified offset",
                    COMMON,
                    "CfqP:",
                    WriteVerbs::writev),
            new Verb(
                    "aio_write",
                    Range.atLeast(2),
                    true,
                    "[-Cfiquz] [-P pattern] off len [len..]",
                    "asynchronously writes a number of bytes",
                    ASYNC_HELP + COMMON + ZEROES,
                    "CfiP:quz",
                    WriteVerbs::aioWrite));

    private WriteVerbs() {}

    private static void write(Session session, Verb verb, Words words) throws CommandFailure {
        if (words.arguments().size() != 2) {
            throw verb.misused();
        }
        check(words);
        long offset = words.bytes(0);
        long length = length(words);
        session.checkWritable();
        if (words.has('b')) {
            throw CommandFailure.said("write failed: Operation not supported");
        }
        Set<WriteFlag> flags = flags(words);
        ByteBuffer bytes = words.has('z') ? null : bytes(words, (int) length);
        long nanos = session.timed("write", () -> put(session, words, offset, length, bytes, flags));
        printStatistics(session, words, offset, length, nanos);
    }

    /// A fast zero request may have any length.
    private static long length(Words words) throws CommandFailure {
        long length = words.bytes(1);
        if (length > Words.REQUEST_BYTES_MAX && !words.has('n')) {
            throw CommandFailure.said("length cannot exceed %d without -n, given %s"
                    .formatted(Words.REQUEST_BYTES_MAX, words.arguments().get(1)));
        }
        return length;
    }

    private static void put(
            Session session, Words words, long offset, long length, @Nullable ByteBuffer bytes, Set<WriteFlag> flags)
            throws BlockException {
        if (bytes == null) {
            session.gate().zero(offset, length, flags);
        } else if (words.has('c')) {
            session.gate().writeCompressed(offset, bytes);
        } else {
            session.gate().write(offset, bytes, flags);
        }
    }

    private static void check(Words words) throws CommandFailure {
        boolean zero = words.has('z');
        if ((zero ? 1 : 0) + (words.has('P') ? 1 : 0) + (words.has('s') ? 1 : 0) > 1) {
            throw CommandFailure.said("Only one of -z, -P, and -s can be specified at the same time");
        }
        if (words.has('n') && !zero) {
            throw CommandFailure.said("-n requires -z to be specified");
        }
        if (words.has('u') && !zero) {
            throw CommandFailure.said("-u requires -z to be specified");
        }
    }

    private static Set<WriteFlag> flags(Words words) {
        Set<WriteFlag> flags = EnumSet.noneOf(WriteFlag.class);
        if (words.has('f')) {
            flags.add(WriteFlag.FUA);
        }
        if (words.has('u')) {
            flags.add(WriteFlag.MAY_UNMAP);
        }
        if (words.has('n')) {
            flags.add(WriteFlag.FAST);
        }
        return flags;
    }

    private static void writev(Session session, Verb verb, Words words) throws CommandFailure {
        if (words.arguments().size() < 2) {
            throw verb.misused();
        }
        long offset = words.bytes(0);
        int length = words.lengths(1);
        ByteBuffer bytes = bytes(words, length);
        session.checkWritable();
        long nanos = session.timed("writev", () -> session.gate().write(offset, bytes, flags(words)));
        printStatistics(session, words, offset, length, nanos);
    }

    private static void aioWrite(Session session, Verb verb, Words words) throws CommandFailure {
        if (words.arguments().size() < 2) {
            throw verb.misused();
        }
        if (words.has('z') && words.arguments().size() > 2) {
            throw CommandFailure.said("-z supports only a single length parameter");
        }
        if (words.has('u') && !words.has('z')) {
            throw CommandFailure.said("-u requires -z to be specified");
        }
        long offset = words.bytes(0);
        int length = words.lengths(1);
        if (words.has('i')) {
            session.print("injecting invalid write request\n");
            return;
        }
        session.checkWritable();
        ByteBuffer bytes = words.has('z') ? null : bytes(words, length);
        long begin = System.nanoTime();
        session.asynchronously("aio_write", () -> {
            put(session, words, offset, length, bytes, flags(words));
            printStatistics(session, words, offset, length, System.nanoTime() - begin);
        });
    }

    private static void printStatistics(Session session, Words words, long offset, long length, long nanos) {
        if (!words.has('q')) {
            session.print(Figures.report("wrote", offset, length, nanos, words.has('C')));
        }
    }

    private static ByteBuffer bytes(Words words, int length) throws CommandFailure {
        String file = words.value('s');
        if (file != null) {
            return repeated(file, length);
        }
        Integer pattern = words.pattern('P');
        ByteBuffer bytes = ByteBuffer.allocateDirect(length);
        MemorySegment.ofBuffer(bytes).fill((byte) (pattern == null ? PATTERN_DEFAULT : pattern.intValue()));
        return bytes;
    }

    /// Fills a buffer by repeating a file's contents.
    private static ByteBuffer repeated(String file, int length) throws CommandFailure {
        ByteBuffer bytes = ByteBuffer.allocateDirect(length);
        byte[] part;
        try (var input = Files.newInputStream(Path.of(file))) {
            part = input.readNBytes(length);
        } catch (IOException e) {
            boolean missing = e instanceof NoSuchFileException;
            throw CommandFailure.error("%s: %s".formatted(file, missing ? "No such file or directory" : e));
        }
        if (part.length == 0 && length > 0) {
            throw CommandFailure.error(file + ": file is empty");
        }
        while (bytes.hasRemaining()) {
            bytes.put(part, 0, Math.min(part.length, bytes.remaining()));
        }
        return bytes.flip();
    }
}
