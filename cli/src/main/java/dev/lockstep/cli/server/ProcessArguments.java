package dev.lockstep.cli.server;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.Urls;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.lang.foreign.MemorySegment;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.function.UnaryOperator;

/// Removes secrets from this process's command line, which every user can read in the process list.
///
/// The kernel shows the arguments from the process's memory, so they are overwritten there. They are visible until
/// the JVM has started. A server in the background receives them through a pipe, and never shows them.
public final class ProcessArguments {
    /// The system property that makes a process read its arguments from standard input.
    private static final String PIPED = "lockstep.pipedArguments";

    /// The index of `arg_start` among the fields of `/proc/self/stat` after the name. `arg_end` follows it.
    private static final int ARGUMENTS_START = 45;

    /// The arguments of `main` if they have a secret, and otherwise empty.
    private static volatile List<String> secret = List.of();

    private ProcessArguments() {}

    /// Hides the secrets in the arguments of `main`, and returns the arguments to use.
    public static String[] protect(String... typed) {
        if (Boolean.getBoolean(PIPED)) {
            try {
                return split(System.in.readAllBytes()).toArray(String[]::new);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        for (String argument : typed) {
            if (!Urls.redact(argument).equals(argument)) {
                secret = List.of(typed);
                overwrite(Urls::redact);
                break;
            }
        }
        return typed;
    }

    /// Hides the value of an option that is a secret.
    public static void hide(String value) {
        overwrite(argument -> value.isEmpty() ? argument : argument.replace(value, "***"));
    }

    /// Each argument keeps its place, and is cut or padded with spaces.
    @SuppressWarnings("restricted")
    private static void overwrite(UnaryOperator<String> redaction) {
        try {
            String status = new String(Files.readAllBytes(Path.of("/proc/self/stat")), UTF_8);
            String[] fields = status.substring(status.lastIndexOf(')') + 2).split(" ", -1);
            long start = Long.parseLong(fields[ARGUMENTS_START]);
            long length = Long.parseLong(fields[ARGUMENTS_START + 1]) - start;
            var memory = MemorySegment.ofAddress(start).reinterpret(length).asByteBuffer();
            byte[] bytes = new byte[memory.capacity()];
            memory.get(0, bytes);
            for (int begin = 0, end = 0; end < bytes.length; end++) {
                if (bytes[end] == 0) {
                    String argument = new String(bytes, begin, end - begin, UTF_8);
                    String hidden = redaction.apply(argument);
                    if (!hidden.equals(argument)) {
                        memory.put(begin, (hidden + " ".repeat(end - begin)).getBytes(UTF_8), 0, end - begin);
                    }
                    begin = end + 1;
                }
            }
        } catch (IOException _) {
            // Without /proc there is no process list.
        }
    }

    /// Returns the command line that starts this process again. Call [#sendTo] on that process.
    static List<String> commandLine() throws IOException {
        List<String> command = new ArrayList<>(split(Files.readAllBytes(Path.of("/proc/self/cmdline"))));
        if (!secret.isEmpty()) {
            command.add(1, "-D" + PIPED + "=true");
        }
        return command;
    }

    /// Passes the hidden arguments, if there are any, and closes the process's standard input.
    static void sendTo(Process child) throws IOException {
        try (OutputStream input = child.getOutputStream()) {
            for (String argument : secret) {
                input.write((argument + '\0').getBytes(UTF_8));
            }
        }
    }

    /// Every argument ends in NUL, even an empty one.
    private static List<String> split(byte[] bytes) {
        List<String> parts = List.of(new String(bytes, UTF_8).split("\0", -1));
        return parts.subList(0, parts.size() - 1);
    }
}
