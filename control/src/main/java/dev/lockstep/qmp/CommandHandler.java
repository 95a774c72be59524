package dev.lockstep.qmp;

import java.io.IOException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The implementation of a command. It may block; that delays only the calling connection.
@FunctionalInterface
public interface CommandHandler {
    /// Runs the command.
    ///
    /// @param arguments validated against the [Parameter]s: the required ones are present, and all have their type
    /// @param caller the connection that sent it
    /// @return the reply's `return` value; [Json#object] if there is no result
    /// @throws QmpException for an error with a specific class
    /// @throws IOException for any other error; its message becomes a `GenericError`
    /// @throws InterruptedException if the server closes meanwhile
    JsonNode run(ObjectNode arguments, Caller caller) throws IOException, InterruptedException;
}
