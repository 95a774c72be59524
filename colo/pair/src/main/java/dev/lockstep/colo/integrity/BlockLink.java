package dev.lockstep.colo.integrity;

import java.io.IOException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Runs commands on another node.
public interface BlockLink {
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;
}
