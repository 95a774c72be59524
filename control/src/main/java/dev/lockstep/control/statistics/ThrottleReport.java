package dev.lockstep.control.statistics;

import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.Limits.Split;
import dev.lockstep.block.filter.throttle.Rate;
import tools.jackson.databind.node.ObjectNode;

/// Reports a disk's I/O limits in `query-block`, with the argument names of
/// `block_set_io_throttle`.
final class ThrottleReport {
    private ThrottleReport() {}

    static void add(ObjectNode disk, String group, Limits limits) {
        disk.put("group", group);
        add(disk, "bps", limits.bytes());
        add(disk, "iops", limits.requests());
        if (limits.requestBytes() > 0) {
            disk.put("iops_size", limits.requestBytes());
        }
    }

    private static void add(ObjectNode disk, String unit, Split split) {
        add(disk, unit, split.total());
        add(disk, unit + "_rd", split.reads());
        add(disk, unit + "_wr", split.writes());
    }

    private static void add(ObjectNode disk, String name, Rate rate) {
        disk.put(name, rate.average());
        if (rate.burst() > 0) {
            disk.put(name + "_max", rate.burst());
            disk.put(name + "_max_length", rate.burstSeconds());
        }
    }
}
