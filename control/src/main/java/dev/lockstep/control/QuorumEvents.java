package dev.lockstep.control;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.control.quorum.QuorumReport;
import dev.lockstep.qmp.EventLimiter;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import tools.jackson.databind.node.ObjectNode;

/// Emits the QMP events of quorums, each at most once per second and node.
public final class QuorumEvents {
    static final String REPORT_BAD = "QUORUM_REPORT_BAD";
    static final String FAILURE = "QUORUM_FAILURE";
    static final String CHILD_STATE = "QUORUM_CHILD_STATE";

    private static final Duration STATE_INTERVAL = Duration.ofMillis(500);

    private final EventLimiter limiter;
    private final Set<Node> watched = ConcurrentHashMap.newKeySet();

    /// Sends the events to the clients of one monitor.
    public QuorumEvents(QmpServer monitor) {
        limiter = new EventLimiter(monitor);
    }

    /// Emits the events of a node from now on, if it is a quorum.
    void watch(Graph graph, Node node) {
        if (node.bare() instanceof QuorumDevice quorum && watched.add(node)) {
            Thread.ofVirtual().name("quorum-events").start(() -> emitStates(graph, node, quorum));
            quorum.setListener(event -> {
                if (event instanceof QuorumEvent.ReportBad bad) {
                    quorum.children().stream()
                            .filter(child -> child.node().equals(bad.node()))
                            .forEach(child -> emit(
                                    bad,
                                    child.currentName(graph),
                                    Json.object().put("filename", child.filename(graph))));
                } else {
                    emit(event);
                }
            });
        }
    }

    /// Emits each change of a child's state until the quorum is closed. A child begins as in sync.
    private void emitStates(Graph graph, Node node, QuorumDevice quorum) {
        Map<String, ChildStatus.State> before = Map.of();
        try {
            while (node.equals(graph.node(node.name()))) {
                Map<String, ChildStatus.State> now = new HashMap<>();
                for (ChildStatus child : quorum.status()) {
                    now.put(child.name(), child.state());
                    if (child.state() != before.getOrDefault(child.name(), ChildStatus.State.IN_SYNC)
                            && child.state() != ChildStatus.State.WRITE_ONLY) {
                        limiter.send(CHILD_STATE, child.name(), new QuorumReport(graph).child(node, child));
                    }
                }
                before = now;
                Thread.sleep(STATE_INTERVAL);
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            watched.remove(node);
        }
    }

    /// Emits an event. Does not block.
    public void emit(QuorumEvent event) {
        switch (event) {
            case QuorumEvent.ReportBad bad -> emit(bad, bad.node(), Json.object());
            case QuorumEvent.Failure(String reference, long offset, long length) ->
                limiter.send(
                        FAILURE, reference, withSectors(Json.object().put("reference", reference), offset, length));
        }
    }

    private void emit(QuorumEvent.ReportBad bad, String node, ObjectNode data) {
        data.put("type", bad.operation().name().toLowerCase(Locale.ROOT));
        if (bad.error() != null) {
            data.put("error", bad.error());
        }
        data.put("node-name", node);
        limiter.send(REPORT_BAD, node, withSectors(data, bad.offset(), bad.length()));
    }

    /// Adds the range of whole sectors that covers a byte range.
    private static ObjectNode withSectors(ObjectNode data, long offset, long length) {
        long first = offset / SECTOR_BYTES;
        long end = Math.ceilDiv(offset + length, (long) SECTOR_BYTES);
        return data.put("sector-num", first).put("sectors-count", end - first);
    }
}
