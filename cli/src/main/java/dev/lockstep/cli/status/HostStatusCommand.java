package dev.lockstep.cli.status;

import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep status`.
@Command(
        name = "status",
        description = {
            "Show everything that is configured on this host, and what needs attention.",
            "",
            "Lists each quorum, pair, agent, hub, backup, cluster and other service in /etc/lockstep, or in"
                    + " $LOCKSTEP_CONFIG_DIR, and then each problem with its remedy. Run it as root.",
            "",
            "Exit status: 0 if all is well; 2 if something needs attention or does not run; 1 if the command failed."
        },
        footer = {"", "Example:", "  lockstep status"})
public final class HostStatusCommand implements Callable<Integer> {
    @Option(
            names = "--json",
            description = "Print a list of objects with name, kind, health (ok, attention, changing or down), state,"
                    + " source and problems.")
    private boolean json;

    @Override
    public Integer call() throws IOException, InterruptedException {
        List<Report> reports = HostStatus.ofThisHost().check();
        System.out.println(json ? Json.text(json(reports)) : text(reports));
        return reports.stream().allMatch(report -> report.problems().isEmpty()) ? 0 : 2;
    }

    private static ArrayNode json(List<Report> reports) {
        ArrayNode all = Json.array();
        for (Report report : reports) {
            ArrayNode problems = all.addObject()
                    .put("name", report.name())
                    .put("kind", report.kind())
                    .put("health", report.health().name().toLowerCase(Locale.ROOT))
                    .put("state", report.state())
                    .put("source", report.source())
                    .putArray("problems");
            report.problems().forEach(problem -> problems.add(problem.message()));
        }
        return all;
    }

    private static String text(List<Report> reports) {
        if (reports.isEmpty()) {
            return "Nothing is configured in %s.".formatted(ServerConfig.directory());
        }
        ArrayNode rows = Json.array();
        json(reports).forEach(report -> {
            ObjectNode row = rows.addObject();
            List.of("name", "kind", "health", "state")
                    .forEach(key -> row.set(key.toUpperCase(Locale.ROOT), report.path(key)));
        });
        StringBuilder problems = new StringBuilder();
        for (Report report : reports) {
            report.problems().forEach(it -> problems.append("\n%s: %s".formatted(report.title(), it.message())));
        }
        return AnswerTable.table(rows) + (problems.isEmpty() ? "" : "\n" + problems);
    }
}
