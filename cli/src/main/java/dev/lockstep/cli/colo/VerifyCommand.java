package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.PrintStream;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep colo verify`.
@Command(
        name = "verify",
        description = {
            "Compare the disks of all nodes while clients use them.",
            "",
            "It prints one line for each range that differs: the disk's name if there are several, the offset, and the length in bytes."
                    + " With members the line ends with those whose copies are wrong, with 'no-majority', or with 'lost' if no copy is intact."
                    + " For a pair, those lines go to standard error."
                    + " The exit status is 1 if a range differs and has not been repaired.",
            "",
            "Run it on the primary of a running pair, or on any of more members."
        },
        footer = {"", "Example:", "  lockstep colo verify vm1"})
final class VerifyCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = "--repair",
            description =
                    "Rewrite the copies that fail their checksums or are outvoted, on the primary too. Other ranges are left unchanged.")
    private boolean repair;

    @Option(
            names = "--prefer",
            paramLabel = "MEMBER",
            description =
                    "With --repair: where neither checksums nor a majority decide, overwrite the other copies with this member's data."
                            + " In a pair, give primary or secondary.")
    private @Nullable String prefer;

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (prefer != null && !repair) {
            throw new UsageError("--prefer needs --repair");
        }
        long at = 0;
        long end;
        long differing = 0;
        long undecided = 0;
        long lost = 0;
        Set<String> outvoted = new TreeSet<>();
        JsonNode status;
        boolean selfRepairing;
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            status = primary.status();
            do {
                ObjectNode arguments = Json.object().put("offset", at).put("repair", repair);
                JsonNode verified =
                        primary.execute("colo-verify", prefer == null ? arguments : arguments.put("prefer", prefer));
                JsonNode votes = verified.path("votes");
                boolean isDetail = !status.has("members") && !votes.isEmpty();
                if (isDetail) {
                    for (JsonNode range : verified.path("differing")) {
                        printRange(System.out, range, status.path("disks"), "");
                    }
                }
                for (JsonNode range : votes.isEmpty() ? verified.path("differing") : votes) {
                    List<String> minority = range.path("minority")
                            .valueStream()
                            .map(JsonNode::asString)
                            .toList();
                    boolean decided = range.path("majority").asBoolean(true);
                    boolean isLost = !decided && !minority.isEmpty();
                    String outcome = isLost ? "lost" : "no-majority";
                    printRange(
                            isDetail ? System.err : System.out,
                            range,
                            status.path("disks"),
                            decided ? String.join(",", minority) : outcome);
                    lost += isLost ? 1 : 0;
                    outvoted.addAll(minority);
                    undecided += decided ? 0 : 1;
                    differing++;
                }
                at = verified.path("endBytes").asLong();
                end = verified.path("diskBytes").asLong();
            } while (at < end);
            selfRepairing = !repair
                    && !outvoted.isEmpty()
                    && primary.execute("colo-status", Json.object())
                                    .at("/verification/differingBytes")
                                    .asLong(-1)
                            == 0;
        }
        if (differing == 0) {
            System.out.printf(
                    "%d bytes are the same on %s%n",
                    end,
                    status.has("members")
                            ? "the %d members that are in sync"
                                    .formatted(status.path("inSyncReplicas").asInt())
                            : "both sides");
        } else if (lost > 0) {
            throw new IOException(
                    "no member in sync has an intact copy of the ranges marked lost; restore them from a backup or write them again");
        } else if (undecided > 0 && !status.has("members")) {
            throw new IOException(
                    "the disks differ in the ranges marked no-majority, and no checksum shows which is right; check both copies, and pass --repair --prefer primary or --repair --prefer secondary to overwrite the other one");
        } else if (undecided > 0) {
            throw new IOException(
                    "no majority of the copies agrees on the ranges marked no-majority, so %s; restore them from a backup, write them again, or pass --repair --prefer MEMBER"
                            .formatted(repair ? "they were left unchanged" : "--repair alone cannot correct them"));
        } else if (selfRepairing) {
            throw new IOException(
                    "the copy on %s is damaged in the listed ranges, and is being rewritten from an intact one; check the drive there, and verify again"
                            .formatted(String.join(" and ", outvoted)));
        } else if (!outvoted.isEmpty() && !repair) {
            throw new IOException(
                    "the copy on %s differs from the right data in the listed ranges; pass --repair to rewrite them"
                            .formatted(String.join(" and ", outvoted)));
        } else if (!outvoted.isEmpty()) {
            System.err.printf(
                    "lockstep colo verify: rewrote the listed ranges on %s%n", String.join(" and ", outvoted));
        } else if (!repair) {
            throw new IOException(
                    "the disks differ in the listed ranges; pass --repair to copy them from the primary to the secondary");
        } else {
            System.err.println("lockstep colo verify: copied the listed ranges from the primary to the secondary");
        }
        return 0;
    }

    private static void printRange(PrintStream out, JsonNode range, JsonNode disks, String verdict) {
        for (JsonNode disk : disks) {
            long offset =
                    range.path("offset").asLong() - disk.path("offsetBytes").asLong();
            long from = Math.max(0, offset);
            long end = Math.min(
                    disk.path("sizeBytes").asLong() + disk.path("headerBytes").asLong(),
                    offset + range.path("length").asLong());
            if (from < end) {
                String name = disks.size() > 1 ? disk.path("name").asString() + " " : "";
                out.printf("%s%d %d%s%n", name, from, end - from, verdict.isEmpty() ? "" : " " + verdict);
            }
        }
    }
}
