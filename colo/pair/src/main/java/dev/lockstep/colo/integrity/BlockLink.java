package dev.lockstep.colo.integrity;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;

/// Runs commands on another node.
///
/// @hidden
public interface BlockLink {
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;
}
