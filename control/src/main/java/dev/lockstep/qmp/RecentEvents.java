package dev.lockstep.qmp;

import java.util.ArrayDeque;
import java.util.Deque;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The last events of a monitor, for `query-recent-events`. Thread-safe.
final class RecentEvents {
    static final int CAPACITY = 256;

    /// Oldest first. Guarded by itself.
    private final Deque<ObjectNode> messages = new ArrayDeque<>();

    /// Stores a copy of an event message, and drops the oldest one if the buffer is full.
    void add(ObjectNode message) {
        ObjectNode copy = message.deepCopy();
        synchronized (messages) {
            if (messages.size() == CAPACITY) {
                messages.removeFirst();
            }
            messages.addLast(copy);
        }
    }

    /// Returns the messages as they were sent, oldest first.
    ArrayNode toJson() {
        ArrayNode all = Json.array();
        synchronized (messages) {
            messages.forEach(all::add);
        }
        return all.deepCopy();
    }
}
