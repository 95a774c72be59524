package dev.lockstep.qmp;

import com.fasterxml.jackson.databind.node.ObjectNode;

/// An asynchronous QMP event. `data` is empty if the event has none.
public record Event(String name, ObjectNode data) {}
