package dev.lockstep.control.node;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.replication.Replication;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The Xen and COLO commands, which act on all `replication` nodes at once.
///
/// @hidden
@SuppressWarnings("InvalidBlockTag")
public final class ReplicationCommands {
    private final Replication replication;

    /// Arguments of `xen-set-replication`.
    record Setting(
            @Argument("Whether to start replication, or to stop it.")
            boolean enable,

            @Argument("Whether this host is the primary, or the secondary.")
            boolean primary,

            @Argument("Whether stopping is a failover, after which the secondary continues from the last "
                    + "checkpoint.")
            @Nullable
            Boolean failover) {}

    public ReplicationCommands(Names names) {
        replication = new Replication(names.graph(), names::deviceOrNull);
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action(
                        "xen-set-replication",
                        "Starts or stops all nodes of the `replication` driver.",
                        Setting.class,
                        this::set),
                Command.action(
                        "xen-colo-do-checkpoint",
                        "Takes a checkpoint: every secondary discards its guest's writes and shows the current "
                                + "replica.",
                        Command.Nothing.class,
                        _ -> replication.checkpoint()),
                Command.query(
                        "query-xen-replication-status",
                        "Reports whether any replicated disk has had an error.",
                        _ -> status()));
    }

    public void close() {
        replication.close();
    }

    private void set(Setting asked) throws QmpException, BlockException {
        if (!asked.enable()) {
            replication.stop(Boolean.TRUE.equals(asked.failover()));
        } else if (asked.failover() == null) {
            replication.start(asked.primary() ? Mode.PRIMARY : Mode.SECONDARY);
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
