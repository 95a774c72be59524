package dev.lockstep.control.statistics;

import dev.lockstep.metrics.DiskHealth;
import dev.lockstep.nbd.Export;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.util.Collection;
import java.util.List;
import tools.jackson.databind.node.ArrayNode;

/// Statistics and health queries for a server that has fixed exports and no storage daemon.
@SuppressWarnings("InvalidBlockTag")
public final class ExportQueries {
    private ExportQueries() {}

    /// Adds `query-blockstats` and `query-disk-health` to a monitor.
    public static void register(QmpServer monitor, List<Export> exports) {
        DiskHealth health = new DiskHealth();
        List<DiskHealth.Exported> disks = exports.stream()
                .map(export -> new DiskHealth.Exported(export.name(), export.root(), export.statistics()))
                .toList();
        monitor.register(DiskHealth.COMMAND, List.of(), (_, _) -> health.check(disks));
        monitor.register("query-blockstats", List.of(), (_, _) -> blockstats(exports));
    }

    /// Returns the reply of `query-blockstats`.
    public static ArrayNode blockstats(Collection<Export> exports) {
        ArrayNode all = Json.array();
        exports.forEach(export -> StatisticsReport.sums(
                all.addObject().put("device", export.name()).putObject("stats"), export.statistics()));
        return all;
    }
}
