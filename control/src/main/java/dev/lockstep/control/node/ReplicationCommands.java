package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.replication.Replication;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import dev.lockstep.block.replication.ReplicationStatus;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Objects;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The Xen and COLO commands, which act on all `replication` nodes at once.
@SuppressWarnings("InvalidBlockTag")
public final class ReplicationCommands {
    /// The event for a change of a node's state or error.
    public static final String STATE_CHANGED = "REPLICATION_STATE_CHANGED";

    private final Names names;
    private final Replication replication;

    /// Arguments of `xen-set-replication`.
    record Setting(
            boolean enable,
            boolean primary,
            @Nullable Boolean failover,

            @Argument(
                    value = "Whether a secondary empties active and hidden disks that may have the only copy of some"
                            + " data. With `failover`, whether it commits disks in the state `unknown`. QEMU has no"
                            + " such argument.",
                    otherwise = "false")
            boolean force) {}

    public ReplicationCommands(Names names, BiConsumer<String, ObjectNode> events) {
        this.names = names;
        replication = new Replication(
                names.graph(), names::deviceOrNull, status -> events.accept(STATE_CHANGED, describe(status)));
    }

    /// Puts a `replication` node that was just opened into its stored state.
    public void recover(Node node) {
        replication.recover(node);
    }

    /// Called after a quorum has gained or lost a child.
    public void trackQuorums() {
        replication.trackQuorums();
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action("xen-set-replication", Setting.class, this::set),
                Command.action("xen-colo-do-checkpoint", Command.Nothing.class, _ -> replication.checkpoint()),
                Command.query("query-xen-replication-status", _ -> status()),
                Command.query(
                        "query-replication",
                        "Lists the `replication` nodes, with their states, their errors and the progress of their"
                                + " commits. QEMU has no such command.",
                        _ -> Json.array()
                                .addAll(ReplicationStatus.ofAll(names.graph()).stream()
                                        .map(ReplicationCommands::describe)
                                        .toList())));
    }

    private static ObjectNode describe(ReplicationStatus status) {
        ObjectNode data = Json.object()
                .put("node-name", status.node())
                .put("mode", status.mode() == Mode.PRIMARY ? "primary" : "secondary")
                .put("state", status.stage().label())
                .put("redundant", status.isRedundant())
                .put("commit-done-bytes", status.commitDoneBytes())
                .put("commit-total-bytes", status.commitTotalBytes());
        return status.error() == null ? data : data.put("error", status.error());
    }

    /// Returns an entry of `query-disk-health` for each node whose disk has no working replica.
    public static List<ObjectNode> unhealthy(Graph graph) {
        return ReplicationStatus.ofAll(graph).stream()
                .filter(status -> !status.isRedundant())
                .map(status -> Json.object()
                        .put("device", status.node())
                        .put("healthy", false)
                        .put(
                                "error",
                                Objects.requireNonNullElse(
                                        status.error(),
                                        "the disk has no replica that is known to be in sync; add a secondary to its quorum,"
                                                + " and wait until the disks have been compared")))
                .toList();
    }

    public void close() {
        replication.close();
    }

    private void set(Setting asked) throws QmpException, BlockException {
        if (!asked.enable()) {
            replication.stop(Boolean.TRUE.equals(asked.failover()), asked.force());
        } else if (asked.failover() == null) {
            replication.start(asked.primary() ? Mode.PRIMARY : Mode.SECONDARY, asked.force());
        } else {
            throw new QmpException("Parameter 'failover' is only for stopping replication");
        }
    }

    private ObjectNode status() {
        String problem = replication.problem();
        ObjectNode status = Json.object().put("error", problem != null);
        return problem == null ? status : status.put("desc", problem);
    }
}
