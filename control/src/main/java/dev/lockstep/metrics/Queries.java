package dev.lockstep.metrics;

import java.io.IOException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A monitor, in this process or another, that can be queried.
@FunctionalInterface
public interface Queries {
    /// Runs a command of the monitor.
    ///
    /// @throws dev.lockstep.qmp.QmpException with the class `CommandNotFound` if it has no such
    ///     command
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;
}
