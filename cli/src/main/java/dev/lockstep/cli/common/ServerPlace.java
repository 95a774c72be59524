package dev.lockstep.cli.common;

import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.LaunchedServer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An NBD server on a command line: a URI, or a command that starts one, written `[ COMMAND
/// ARGUMENT... ]` as in nbdinfo and nbdcopy.
public sealed interface ServerPlace {
    /// A server that is already running.
    record At(NbdUri uri) implements ServerPlace {
        /// Written out because picocli calls it at each start, and a generated method is slow to
        /// link.
        @Override
        public String toString() {
            return uri.toString();
        }

        @Override
        public <T> T use(Use<T> use) throws IOException {
            return use.of(uri);
        }
    }

    /// A server that is started for one use and then stopped.
    record Started(List<String> command) implements ServerPlace {
        @Override
        public <T> T use(Use<T> use) throws IOException {
            try (LaunchedServer server = LaunchedServer.start(command)) {
                try {
                    return use.of(server.uri());
                } catch (IOException e) {
                    throw server.explained(e);
                }
            }
        }
    }

    /// An operation on a server.
    interface Use<T> {
        T of(NbdUri uri) throws IOException;
    }

    /// Separates the words of a folded command. No argument can contain it.
    String SEPARATOR = "\0";

    String OPENING = "[";
    String CLOSING = "]";

    /// Folds each bracketed command into one argument, so that its options are not parsed.
    ///
    /// @throws UsageError if a bracket is not closed
    static String[] fold(String... arguments) {
        List<String> folded = new ArrayList<>();
        for (int at = 0; at < arguments.length; at++) {
            if (!arguments[at].equals(OPENING)) {
                folded.add(arguments[at]);
                continue;
            }
            List<String> words = new ArrayList<>();
            while (++at < arguments.length && !arguments[at].equals(CLOSING)) {
                words.add(arguments[at]);
            }
            if (at == arguments.length || words.isEmpty()) {
                throw new UsageError("write a server's command as [ COMMAND ARGUMENT... ]");
            }
            folded.add(OPENING + SEPARATOR + String.join(SEPARATOR, words));
        }
        return folded.toArray(String[]::new);
    }

    /// Returns an argument in its original form.
    static String unfold(String argument) {
        Started started = started(argument);
        return started == null ? argument : "%s %s %s".formatted(OPENING, String.join(" ", started.command()), CLOSING);
    }

    /// Returns the command that was folded into an argument, or null if there is none.
    static @Nullable Started started(String argument) {
        String[] words = argument.split(SEPARATOR, -1);
        return words[0].equals(OPENING) && words.length > 1
                ? new Started(List.of(words).subList(1, words.length))
                : null;
    }

    /// Parses an argument.
    ///
    /// @throws IllegalArgumentException if it is neither a URI nor a folded command
    static ServerPlace parse(String argument) {
        ServerPlace started = started(argument);
        return started == null ? new At(NbdUri.parse(argument)) : started;
    }

    /// Runs an operation. The server is available until the operation returns.
    <T> T use(Use<T> use) throws IOException;
}
