package dev.lockstep.cluster.call;

import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.qmp.Caller;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// Declares a command of a host's monitor, for the host that executes it and for its callers.
///
/// @param name the name on the wire
/// @param summary what it does, for `docs/qmp.md`
/// @param arguments a record as `ArgumentRecord` describes it
/// @param result a type that [RecordJson] converts; [Nothing] if there is none
/// @param timeout how long a caller waits for the result
public record Call<A extends Record, R>(
        String name, String summary, Class<A> arguments, Class<R> result, Duration timeout) {
    public static final Nothing NOTHING = new Nothing();

    /// The time-out of a call between hosts that waits for nothing.
    public static final Duration TIMEOUT = Duration.ofSeconds(10);

    /// The time-out of an operator's command.
    public static final Duration COMMAND_TIMEOUT = Duration.ofMinutes(3);

    public interface Handler<A, R> {
        R run(A arguments) throws IOException, InterruptedException;
    }

    public interface CallerHandler<A, R> {
        R run(A arguments, @Nullable Caller caller) throws IOException, InterruptedException;
    }

    /// Declares a call between hosts.
    public static <A extends Record, R> Call<A, R> internal(
            String name, String summary, Class<A> arguments, Class<R> result) {
        return new Call<>(name, summary, arguments, result, TIMEOUT);
    }

    /// Declares an operator's command.
    public static <A extends Record, R> Call<A, R> command(
            String name, String summary, Class<A> arguments, Class<R> result) {
        return new Call<>(name, summary, arguments, result, COMMAND_TIMEOUT);
    }

    public Call<A, R> within(Duration limit) {
        return new Call<>(name, summary, arguments, result, limit);
    }

    /// Returns the server's command.
    public Command<A> serve(Handler<A, R> handler) {
        return serve((given, _) -> handler.run(given));
    }

    /// Returns the server's command, for a handler that needs to know its connection.
    public Command<A> serve(CallerHandler<A, R> handler) {
        return new Command<>(name, summary, arguments, (given, caller) -> RecordJson.value(handler.run(given, caller)));
    }

    /// Returns the server's command, for a call without a result.
    public Command<A> perform(Command.Action<A> action) {
        return Command.action(name, summary, arguments, action);
    }
}
