package dev.lockstep.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.io.Verb.Range;
import java.util.List;
import java.util.concurrent.TimeUnit;

/// The session commands: `info`, `aio_flush`, `sleep`, `help`, `abort` and `sigraise`.
final class CommonVerbs {
    /// The offset that a shell adds to a signal number to form an exit status.
    private static final int SIGNAL_STATUS = 128;

    private static final int SIGNAL_MAX = 64;
    private static final int SIGABRT = 6;

    static final List<Verb> ALL = List.of(
            new Verb("info i", Range.exactly(0), "", "prints information about the current file", CommonVerbs::info),
            new Verb(
                    "aio_flush",
                    Range.atLeast(0),
                    "",
                    "completes all outstanding aio requests",
                    (session, _, _) -> session.awaitBeside()),
            new Verb(
                    "sleep",
                    Range.exactly(1),
                    false,
                    "",
                    "waits for the given value in milliseconds",
                    "",
                    "",
                    CommonVerbs::sleep),
            new Verb(
                    "help ?",
                    new Range(0, 1),
                    false,
                    "[command]",
                    "help for one or all commands",
                    "",
                    "",
                    CommonVerbs::help),
            new Verb(
                    "abort",
                    Range.exactly(0),
                    false,
                    "",
                    "simulate a program crash using abort(3)",
                    "",
                    "",
                    (_, _, _) -> crash(SIGABRT)),
            new Verb("sigraise", Range.exactly(1), false, "signal", "raises a signal", "", "", CommonVerbs::raise));

    private CommonVerbs() {}

    private static void info(Session session, Verb verb, Words words) throws CommandFailure {
        try {
            session.print(session.disk().information());
        } catch (BlockException e) {
            throw CommandFailure.error("lockstep io: " + e.getMessage());
        }
    }

    private static void sleep(Session session, Verb verb, Words words) throws CommandFailure, InterruptedException {
        TimeUnit.MILLISECONDS.sleep(words.whole(0, Integer.MAX_VALUE));
    }

    private static void help(Session session, Verb verb, Words words) throws CommandFailure {
        if (words.arguments().isEmpty()) {
            StringBuilder text = new StringBuilder();
            session.verbs().forEach(each -> text.append(each.usage()).append('\n'));
            session.print(text + "\nUse 'help commandname' for extended help.\n");
            return;
        }
        String name = words.arguments().getFirst();
        Verb asked = session.verb(name);
        if (asked == null) {
            throw CommandFailure.said("command %s not found".formatted(name));
        }
        String details = asked.details();
        session.print(asked.usage() + (details.isEmpty() ? "\n" : "\n\n" + details + "\n"));
    }

    private static void raise(Session session, Verb verb, Words words) throws CommandFailure {
        crash((int) words.whole(0, SIGNAL_MAX));
    }

    /// Exits immediately without closing anything, as if killed by the signal.
    private static void crash(int signal) {
        Runtime.getRuntime().halt(SIGNAL_STATUS + signal);
    }
}
