package dev.lockstep.control.command;

import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Declares a QMP command. The argument record drives request validation, `query-qmp-schema`,
/// completion and `docs/qmp.md`. The daemon, the pair, the hub and the agent use it.
///
/// @param name the name on the wire
/// @param summary what the command does, for `docs/qmp.md`; empty if QEMU's reference describes it
/// @param arguments a record with one component for each argument, annotated with [Argument]
/// @param handler runs the command
@SuppressWarnings("InvalidBlockTag")
public record Command<A extends Record>(String name, String summary, Class<A> arguments, CallerHandler<A> handler) {
    /// The argument record of a command without arguments.
    public record Nothing() {}

    /// The implementation of a command.
    @FunctionalInterface
    public interface Handler<A> {
        /// Runs the command. Commands of different clients run concurrently.
        JsonNode run(A arguments) throws IOException, InterruptedException;
    }

    /// The implementation of a command that needs to know its client.
    @FunctionalInterface
    public interface CallerHandler<A> {
        /// Runs the command.
        ///
        /// @param caller null for the daemon's own command line
        JsonNode run(A arguments, @Nullable Caller caller) throws IOException, InterruptedException;
    }

    /// The implementation of a command that has no result.
    @FunctionalInterface
    public interface Action<A> {
        void run(A arguments) throws IOException, InterruptedException;
    }

    /// Declares a command that does not depend on its client.
    public Command(String name, String summary, Class<A> arguments, Handler<A> handler) {
        this(name, summary, arguments, (given, _) -> handler.run(given));
    }

    /// Declares a command that has no result.
    public static <A extends Record> Command<A> action(
            String name, String summary, Class<A> arguments, Action<A> action) {
        return new Command<>(name, summary, arguments, given -> {
            action.run(given);
            return Json.object();
        });
    }

    /// Declares a command that has no arguments.
    public static Command<Nothing> query(String name, String summary, Handler<Nothing> handler) {
        return new Command<>(name, summary, Nothing.class, handler);
    }

    /// Declares one of QEMU's commands.
    public Command(String name, Class<A> arguments, Handler<A> handler) {
        this(name, "", arguments, handler);
    }

    /// Declares one of QEMU's commands that depends on its client.
    public Command(String name, Class<A> arguments, CallerHandler<A> handler) {
        this(name, "", arguments, handler);
    }

    /// Declares one of QEMU's commands that has no result.
    public static <A extends Record> Command<A> action(String name, Class<A> arguments, Action<A> action) {
        return action(name, "", arguments, action);
    }

    /// Declares one of QEMU's commands that has no arguments.
    public static Command<Nothing> query(String name, Handler<Nothing> handler) {
        return query(name, "", handler);
    }

    /// Returns the schema type of the arguments.
    public Structure structure() {
        return ArgumentRecord.of(arguments).structure(name + "-arg");
    }

    /// Adds the command to a monitor.
    public void register(QmpServer server) {
        server.register(
                name,
                () -> new CommandType(name, summary, structure()),
                (given, caller) -> run(ArgumentRecord.of(arguments).read(given), caller));
    }

    /// Validates the arguments and runs the command.
    public JsonNode execute(ObjectNode given) throws IOException, InterruptedException {
        structure().check("", given);
        return run(ArgumentRecord.of(arguments).read(given), null);
    }

    private JsonNode run(A given, @Nullable Caller caller) throws IOException, InterruptedException {
        try {
            return handler.run(given, caller);
        } catch (UncheckedIOException e) {
            throw Objects.requireNonNull(e.getCause());
        } catch (IllegalArgumentException | JacksonException e) {
            throw new QmpException(String.valueOf(e.getMessage()));
        }
    }
}
