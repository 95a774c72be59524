package dev.lockstep.cli.status;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.cli.status.Report.Problem;
import dev.lockstep.cluster.mount.MountCalls;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/// Checks this host's mounts and mapped devices. The cluster's status covers those of its volumes.
record MountCheck(Unit.Manager systemd) {
    static final Path SOURCE = Path.of("mounts");

    private static final String SERVER = "lockstep-mounts.service";

    List<Report> reports() throws IOException, InterruptedException {
        List<Report> reports = new ArrayList<>();
        for (Unit unit : systemd.show("--state=failed", "*.mount", SERVER)) {
            if (unit.get("Type").equals("lockstep")) {
                reports.add(faulty(unit.get("Where"), "failed", "it could not be mounted; " + unit.remedy()));
            } else if (unit.get("Id").equals(SERVER) && unit.state().equals("failed")) {
                reports.add(faulty("server", "failed", "its service has failed; " + unit.remedy()));
            }
        }
        MountCommands.anyHost(new ClusterOption()).list().stream()
                .filter(attachment -> MountCalls.isUri(attachment.source()))
                .forEach(attachment -> reports.add(report(attachment)));
        return reports;
    }

    private static Report report(MountCalls.Attachment attachment) {
        boolean isMounted = !attachment.directories().isEmpty();
        String name = isMounted ? attachment.directories().getFirst() : attachment.device();
        if (attachment.failure() != null) {
            String command = "lockstep %s %s".formatted(isMounted ? "unmount" : "unmap", ShellWords.quoted(name));
            return faulty(
                    name,
                    "failed",
                    "it has failed (%s); stop its users, run `%s`, and attach it again"
                            .formatted(attachment.failure(), command));
        }
        return attachment.warning() != null
                ? faulty(name, "waiting", attachment.warning())
                : Report.examined(SOURCE.toString(), name, "mount", attachment.source(), List.of());
    }

    private static Report faulty(String name, String state, String message) {
        return Report.examined(SOURCE.toString(), name, "mount", state, List.of(new Problem(name, state, message)));
    }
}
