package dev.lockstep.control.statistics;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.Limits.Split;
import dev.lockstep.block.filter.throttle.Rate;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The command that sets I/O limits on a disk in use.
@SuppressWarnings("InvalidBlockTag")
public final class ThrottleCommands {
    private final Names names;
    private final NodeCommands nodes;
    private final UserObjects objects;

    /// Arguments of `block_set_io_throttle`, in QEMU's spelling.
    @SuppressWarnings("MemberName")
    record Throttling(
            @Nullable String device,
            @Nullable String id,
            long bps,
            long bps_rd,
            long bps_wr,
            long iops,
            long iops_rd,
            long iops_wr,
            @Argument(otherwise = "0") long bps_max,
            @Argument(otherwise = "0") long bps_rd_max,
            @Argument(otherwise = "0") long bps_wr_max,
            @Argument(otherwise = "0") long iops_max,
            @Argument(otherwise = "0") long iops_rd_max,
            @Argument(otherwise = "0") long iops_wr_max,
            @Argument(otherwise = "1") long bps_max_length,
            @Argument(otherwise = "1") long bps_rd_max_length,
            @Argument(otherwise = "1") long bps_wr_max_length,
            @Argument(otherwise = "1") long iops_max_length,
            @Argument(otherwise = "1") long iops_rd_max_length,
            @Argument(otherwise = "1") long iops_wr_max_length,
            @Argument(otherwise = "0") long iops_size,
            @Nullable String group) {
        /// @throws IllegalArgumentException if the limits conflict
        private Limits limits() {
            return new Limits(
                    new Split(
                            new Rate(iops, iops_max, iops_max_length),
                            new Rate(iops_rd, iops_rd_max, iops_rd_max_length),
                            new Rate(iops_wr, iops_wr_max, iops_wr_max_length)),
                    new Split(
                            new Rate(bps, bps_max, bps_max_length),
                            new Rate(bps_rd, bps_rd_max, bps_rd_max_length),
                            new Rate(bps_wr, bps_wr_max, bps_wr_max_length)),
                    iops_size);
        }
    }

    public ThrottleCommands(Names names, NodeCommands nodes, UserObjects objects) {
        this.names = names;
        this.nodes = nodes;
        this.objects = objects;
    }

    public List<Command<?>> commands() {
        return List.of(Command.action(
                "block_set_io_throttle",
                "Sets the I/O limits of a disk in use, by inserting a throttle filter above its node.",
                Throttling.class,
                this::limit));
    }

    private void limit(Throttling asked) throws QmpException, BlockException {
        String device = asked.id() == null ? asked.device() : asked.id();
        if (device == null) {
            throw new QmpException("Need exactly one of 'device' and 'id'");
        }
        Limits limits = asked.limits();
        Node disk = names.device(device);
        Node filter = names.throttleAbove(disk);
        boolean limited = !limits.equals(Limits.NONE);
        String group = asked.group() == null ? device : asked.group();
        if (limited) {
            objects.limit(group, limits);
        }
        if (filter != null) {
            remove(filter, disk);
        }
        if (limited) {
            insert(group, disk);
        }
    }

    private void insert(String group, Node disk) throws BlockException {
        Node filter = nodes.open(Options.EMPTY
                .with("driver", "throttle")
                .with("throttle-group", group)
                .with("file", disk.name()));
        boolean done = false;
        try (Change change = names.graph().change(Drain.TIMEOUT, disk, filter)) {
            change.replace(disk, filter);
            change.commit();
            done = true;
        } finally {
            if (!done) {
                names.graph().remove(filter);
            }
        }
    }

    private void remove(Node filter, Node disk) throws BlockException {
        try (Change change = names.graph().change(Drain.TIMEOUT, filter, disk)) {
            change.replace(filter, disk);
            change.commit();
        }
        names.graph().remove(filter);
    }
}
