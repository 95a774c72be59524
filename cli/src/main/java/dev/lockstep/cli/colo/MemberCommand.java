package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep colo member`.
@Command(
        name = "member",
        description = {
            "List, add and remove the hosts that keep a copy, while clients write.",
            "",
            "These commands work on any member. To replace a member, add the new one, wait until it is in sync, and remove the old one."
        },
        subcommands = {
            MemberCommand.ListMembers.class,
            MemberAddCommand.class,
            MemberCommand.Remove.class,
            MemberCommand.MinReplicas.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep colo member list vm1",
            "  lockstep colo member add vm1 charlie > charlie.pair",
            "  lockstep colo member remove vm1 alpha"
        })
final class MemberCommand extends CommandGroup {
    /// `lockstep colo member list`.
    @Command(
            name = "list",
            description = "List the members with their roles and states, as the selected node knows them.",
            footer = {"", "Example:", "  lockstep colo member list vm1"})
    static final class ListMembers implements Callable<Integer> {
        @Mixin
        private MonitorOption monitor = new MonitorOption();

        @Option(names = "--json", description = "Print the members as a JSON array.")
        private boolean json;

        @Override
        public Integer call() throws IOException, InterruptedException {
            JsonNode status = monitor.execute("colo-status", Json.object());
            JsonNode members = status.has("members") ? status.path("members") : ofPair(status);
            ArrayNode rows = Json.array();
            for (JsonNode member : members) {
                boolean isSelf = member.has("name") && member.get("name").equals(status.get("node"));
                rows.addObject()
                        .put("MEMBER", member.path("name").asString("-"))
                        .put("ROLE", member.path("role").asString())
                        .put("STATE", member.path("state").asString())
                        .put(
                                "PROMOTABLE",
                                member.has("promotable")
                                        ? member.path("promotable").asBoolean() ? "yes" : "no"
                                        : "-")
                        .put("MONITOR", member.path("address").asString() + (isSelf ? " (this node)" : ""));
            }
            System.out.println(json ? Json.text(members) : AnswerTable.of(rows));
            return 0;
        }

        /// Describes the two nodes of a pair, which have no names.
        private static JsonNode ofPair(JsonNode status) throws IOException {
            if (!status.has("peer")) {
                throw new IOException("cannot list the members: this host has no copy; run the command on a member");
            }
            boolean isPrimary = status.path("role").asString().equals("primary");
            String secondary = switch (status.path("state").asString()) {
                case "running" -> "in-sync";
                case "syncing" -> "syncing";
                default -> "disconnected";
            };
            boolean connected = status.at("/peer/connected").asBoolean();
            ArrayNode nodes = Json.array();
            nodes.addObject()
                    .put("role", status.path("role").asString())
                    .put("state", isPrimary ? "in-sync" : secondary)
                    .put("address", status.path("monitor").asString());
            if (status.path("peer").isObject()) {
                nodes.addObject()
                        .put("role", !connected ? "unknown" : isPrimary ? "secondary" : "primary")
                        .put("state", connected && !isPrimary ? "in-sync" : secondary)
                        .put("address", status.at("/peer/address").asString());
            }
            return nodes;
        }
    }

    /// `lockstep colo member remove`.
    @Command(
            name = "remove",
            description = {
                "Remove a member. Its disk is left as it is, and receives no further writes.",
                "",
                "To remove the primary, first run `lockstep colo switchover`. Afterwards stop the removed node."
            },
            footer = {"", "Example:", "  lockstep colo member remove vm1 alpha"})
    static final class Remove implements Callable<Integer> {
        @Mixin
        private MonitorOption monitor = new MonitorOption();

        @Option(names = "--force", description = "Remove it even if fewer copies than the minimum remain in sync.")
        private boolean force;

        @Parameters(paramLabel = "MEMBER", description = "The member's name or host.")
        private String member = "";

        @Override
        public Integer call() throws IOException, InterruptedException {
            try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
                JsonNode _ = primary.execute(
                        "colo-member-remove",
                        Json.object().put("member", member).put("force", force));
                System.out.printf("%s: %s is no longer a member; stop its node%n", primary.name(), member);
            }
            return 0;
        }
    }

    /// `lockstep colo member min-replicas`.
    @Command(
            name = "min-replicas",
            description = "Set how many copies must be in sync for writes to proceed.",
            footer = {"", "Example:", "  lockstep colo member min-replicas vm1 1"})
    static final class MinReplicas implements Callable<Integer> {
        @Mixin
        private MonitorOption monitor = new MonitorOption();

        @Parameters(
                paramLabel = "COUNT",
                description = "The number of copies, or 0 for the default: 1 of two members, and 2 of more.")
        private int count;

        @Override
        public Integer call() throws IOException, InterruptedException {
            try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
                JsonNode _ =
                        primary.execute("colo-set-min-replicas", Json.object().put("count", count));
                System.out.printf(
                        "%s: the minimum of copies in sync is %d%n",
                        primary.name(),
                        primary.execute("colo-status", Json.object())
                                .path("minReplicas")
                                .asInt());
            }
            return 0;
        }
    }
}
