package dev.lockstep.qmp;

import tools.jackson.databind.node.ObjectNode;

/// An asynchronous QMP event. `data` is empty if the event has none.
public record Event(String name, ObjectNode data) {}
