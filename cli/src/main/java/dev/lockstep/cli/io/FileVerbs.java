package dev.lockstep.cli.io;

import dev.lockstep.cli.io.DiskOptions.Flag;
import dev.lockstep.io.CommandFailure;
import dev.lockstep.io.Session;
import dev.lockstep.io.Verb;
import dev.lockstep.io.Verb.Range;
import dev.lockstep.io.Words;
import java.io.IOException;
import java.util.List;

/// The commands that only the standalone `lockstep io` has: `open`, `close`, `reopen` and `quit`.
///
/// @param defaults the disk options from the command line
record FileVerbs(DiskOptions defaults) {
    private static final String OPEN_DETAILS = """
         -r: open read-only
         -s: redirect writes to a temporary snapshot
         -C: enable copy-on-read
         -n: the same as -t none
         -U: allow other processes to write to the image
         -t: the cache mode
         -d: the discard mode: ignore or unmap
         -o: comma-separated driver options
         -i: the I/O engine for direct I/O: threads, native or io_uring
         -k: the same as -i native
        """;

    private static final String REOPEN_DETAILS = """
         -r: open read-only
         -w: open read-write
         -c: the new cache mode
         -o: the new driver options
        """;

    List<Verb> all() {
        return List.of(
                new Verb(
                        "open o",
                        Range.atLeast(1),
                        false,
                        "[-rsCnkU] [-t cache] [-d discard] [-o options] [path]",
                        "open the file specified by path",
                        OPEN_DETAILS,
                        "Cd:i:kno:rst:U",
                        this::open),
                new Verb(
                        "close c",
                        Range.atLeast(0),
                        "",
                        "close the current open file",
                        (session, _, _) -> session.closeDisk()),
                new Verb(
                        "reopen",
                        Range.atLeast(0),
                        true,
                        "[(-r|-w)] [-c cache] [-o options]",
                        "reopens an image with new options",
                        REOPEN_DETAILS,
                        "rwc:o:",
                        FileVerbs::reopen),
                new Verb(
                        "quit q",
                        Range.atLeast(0),
                        false,
                        "",
                        "exit the program",
                        "",
                        "",
                        (session, _, _) -> session.end()));
    }

    private void open(Session session, Verb verb, Words words) throws CommandFailure {
        if (words.arguments().size() > 1) {
            throw verb.misused();
        }
        if (session.diskOrNull() != null) {
            throw CommandFailure.error("lockstep io: file open already, try 'help close'");
        }
        DiskOptions options = defaults.asForOpen();
        String driver = words.letters().getOrDefault('o', "");
        try {
            if (words.has('r')) {
                options = options.with(Flag.READ_ONLY, true);
            }
            if (words.has('s')) {
                options = options.with(Flag.SNAPSHOT, true);
            }
            if (words.has('C')) {
                options = options.with(Flag.COPY_ON_READ, true);
            }
            if (words.has('U')) {
                options = options.with(Flag.FORCE_SHARE, true);
            }
            String cache = words.value('t');
            if (words.has('n') || cache != null) {
                options = options.withCache(cache == null ? "none" : cache);
            }
            String discard = words.value('d');
            if (discard != null) {
                options = options.withDiscard(discard);
            }
            String aio = words.has('k') ? "native" : words.value('i');
            if (aio != null) {
                options = options.withAio(aio);
            }
            String file = words.arguments().isEmpty() ? "" : words.arguments().getFirst();
            session.use(OpenDisk.open(file, driver, options));
        } catch (IOException e) {
            throw CommandFailure.error("lockstep io: " + e.getMessage());
        }
    }

    private static void reopen(Session session, Verb verb, Words words) throws CommandFailure, InterruptedException {
        if (!words.arguments().isEmpty()) {
            throw verb.misused();
        }
        if (words.has('r') && words.has('w')) {
            throw CommandFailure.error("lockstep io: Only one -r/-w option may be given");
        }
        session.awaitBeside();
        if (!(session.disk() instanceof OpenDisk before)) {
            throw new IllegalStateException("only this class opens disks here");
        }
        try {
            DiskOptions options = before.options();
            if (words.has('r') || words.has('w')) {
                options = options.with(Flag.READ_ONLY, words.has('r'));
            }
            String cache = words.value('c');
            if (cache != null) {
                options = options.withCache(cache);
            }
            session.use(before.reopen(options, words.letters().getOrDefault('o', "")));
        } catch (IOException e) {
            throw CommandFailure.error("lockstep io: " + e.getMessage());
        }
    }
}
