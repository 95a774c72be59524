package dev.lockstep.it.combination;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.Host;
import dev.lockstep.cli.Main;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.qmp.Json;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import tools.jackson.databind.node.ObjectNode;

/// Runs command lines of the program in this JVM, one at a time. Spaces separate the arguments.
final class Cli {
    /// Defines the password of all encrypted images.
    static final String SECRET = "--object secret,id=key,data=password";

    private Cli() {}

    /// Runs a command that must succeed.
    static void run(String command) throws Exception {
        Host.Outcome outcome = outcome(command);
        if (outcome.status() != 0) {
            throw new IOException(outcome.output().strip());
        }
    }

    /// Runs a command, and returns its status and its error output.
    static Host.Outcome outcome(String command) throws ReflectiveOperationException {
        return outcome(List.of(command.split(" +")));
    }

    /// Runs a command whose arguments may contain spaces.
    static Host.Outcome outcome(List<String> words) throws ReflectiveOperationException {
        System.out.println("$ lockstep " + String.join(" ", words));
        Method execute = Main.class.getDeclaredMethod("execute", String[].class);
        execute.setAccessible(true);
        PrintStream original = System.err;
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        System.setErr(new PrintStream(errors, true, UTF_8));
        try {
            int status = (int) execute.invoke(null, (Object) words.toArray(String[]::new));
            return new Host.Outcome(status, errors.toString(UTF_8));
        } finally {
            System.setErr(original);
            original.print(errors.toString(UTF_8));
        }
    }

    /// Runs a server's command until the server is ready.
    @SuppressWarnings("unchecked") // the declared type of the field
    static ServerProcess.Server start(String command) throws Exception {
        Field embedder = ServerProcess.class.getDeclaredField("EMBEDDER");
        embedder.setAccessible(true);
        List<ServerProcess.Server> started = new ArrayList<>();
        return ScopedValue.where((ScopedValue<Consumer<ServerProcess.Server>>) embedder.get(null), started::add)
                .call(() -> {
                    run(command);
                    return started.getFirst();
                });
    }

    /// Formats and parses a JSON object that is written with single quotes.
    @SuppressWarnings("AnnotateFormatMethod")
    static ObjectNode json(String template, Object... values) {
        try {
            return (ObjectNode) Json.parse(template.formatted(values).replace('\'', '"'));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
