package dev.lockstep.metrics;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;

/// A monitor, in this process or another, that can be queried.
@FunctionalInterface
public interface Queries {
    /// Runs a command of the monitor.
    ///
    /// @throws dev.lockstep.qmp.QmpException with the class `CommandNotFound` if it has no such
    ///     command
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;
}
