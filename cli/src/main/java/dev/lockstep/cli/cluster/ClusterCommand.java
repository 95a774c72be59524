package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.EtcdHealth;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RebalanceMove;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep cluster`, and its commands for status and maintenance.
@Command(
        name = "cluster",
        description = "Set up and maintain a cluster of hosts that place and rebuild replicas automatically.",
        subcommands = {
            InitCommand.class,
            JoinCommand.class,
            InviteCommand.class,
            ClusterCommand.Status.class,
            EventsCommand.class,
            ClusterCommand.Drain.class,
            ClusterCommand.Resume.class,
            ClusterCommand.Remove.class,
            ShutdownCommand.class,
            AddEtcdCommand.class,
            RotateKeyCommand.class,
            KeyHelperCommand.class,
            ClusterCommand.Configure.class,
            ClusterCommand.Recover.class,
            ServeCommand.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep cluster init --etcd-hosts 10.0.0.11,10.0.0.12,10.0.0.13   on the first host",
            "  lockstep volume create vm1 100G   a volume that every host serves",
            "  lockstep cluster status           show hosts, capacity and problems",
            "  lockstep cluster drain bravo      prepare a host for maintenance"
        })
public final class ClusterCommand implements Callable<Integer> {
    @Override
    public Integer call() {
        throw new UsageError(
                "a command is required: init, join, invite, status, events, drain, resume, remove, shutdown, add-etcd, rotate-key, set, recover or serve");
    }

    @Command(
            name = "status",
            description = {
                "Show the hosts, their capacity, the guests, the rebuilds, and what needs attention.",
                "",
                "Healthy volumes are only counted; `lockstep volume list` and --json list all. The command works without etcd."
            },
            footer = {"", "Example:", "  lockstep cluster status"})
    static final class Status extends ClientCommand {
        @Option(
                names = "--wait",
                description =
                        "First wait until nothing needs attention and every volume has its replicas in sync, as between the reboots of two hosts.")
        private boolean waits;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (waits) {
                await(() -> {
                    ClusterStatus status = client.status();
                    return Stream.concat(
                                    status.attention().stream(),
                                    status.volumes().stream()
                                            .filter(volume -> !volume.settled() && !isRebalanced(status, volume))
                                            .map(StatusText::progress))
                            .findFirst()
                            .orElse("");
                });
            }
            ClusterStatus status = client.status();
            print(RecordJson.tree(status), StatusText.of(status));
        }

        /// Rebalancing can take hours, and the volume keeps its replicas meanwhile.
        private static boolean isRebalanced(ClusterStatus status, VolumeStatus volume) {
            return status.problems().stream()
                    .filter(problem -> problem.cause().equals(RebalanceMove.CAUSE))
                    .flatMap(problem -> problem.effects().stream())
                    .anyMatch(effect -> effect.volumes().contains(volume.name()));
        }
    }

    /// A command that acts on one host.
    abstract static class HostCommand extends ClientCommand {
        @Parameters(index = "0", paramLabel = "HOST", description = "The host's name in the cluster.")
        String host = "";

        final ClusterStatus.HostStatus find(ClusterStatus status) throws IOException {
            return status.hosts().stream()
                    .filter(each -> each.name().equals(host))
                    .findFirst()
                    .orElseThrow(() ->
                            new IOException("the cluster has no host %s; `lockstep cluster status` lists the hosts"
                                    .formatted(Names.quote(host))));
        }

        /// Drains the host, and waits until it has no guests, no primaries and, if it is being evacuated, no replicas.
        /// The volumes of which it was the primary must serve again, because they depend on it until then.
        final void drainAndWait(ClusterClient client, boolean replicas, boolean force)
                throws IOException, InterruptedException {
            List<String> handedOver = client.status().volumes().stream()
                    .filter(volume ->
                            host.equals(volume.primary()) && volume.health() != VolumeStatus.Health.UNAVAILABLE)
                    .map(VolumeStatus::id)
                    .toList();
            client.drain(host, replicas, force);
            await(() -> {
                ClusterStatus status = client.status();
                ClusterStatus.HostStatus drained = find(status);
                if (drained.mode() == HostRecord.Mode.ACTIVE) {
                    throw new IOException("the drain of %s was ended by `lockstep cluster resume`".formatted(host));
                }
                for (GuestStatus guest : status.guests()) {
                    if (guest.isActiveOn(host)) {
                        return "%s still has the guest %s: %s"
                                .formatted(
                                        host,
                                        guest.name(),
                                        guest.notes().isEmpty()
                                                ? guest.state()
                                                : guest.notes().getFirst());
                    }
                }
                if (drained.mode() == HostRecord.Mode.EVACUATED && drained.replicas() > 0) {
                    return "%s has %d replicas left%s"
                            .formatted(
                                    host,
                                    drained.replicas(),
                                    status.volumes().stream()
                                            .filter(volume -> !volume.settled())
                                            .findFirst()
                                            .map(volume -> "; " + StatusText.progress(volume))
                                            .orElse(""));
                }
                if (drained.primaries() > 0) {
                    return "%s has %d primaries left".formatted(host, drained.primaries());
                }
                return status.volumes().stream()
                        .filter(it -> handedOver.contains(it.id()) && it.health() == VolumeStatus.Health.UNAVAILABLE)
                        .findFirst()
                        .map(volume -> "the volume %s waits for its new primary".formatted(volume.name()))
                        .orElse("");
            });
        }

        final void printHost(ClusterClient client, String text) throws IOException, InterruptedException {
            print(RecordJson.tree(find(client.status())), text);
        }
    }

    @Command(
            name = "drain",
            description = {
                "Move the guests and the primaries off a host, for maintenance.",
                "",
                "The host keeps its replicas and receives no new ones. The command is rejected if a volume would lack redundancy without the host, or etcd its majority."
            },
            footer = {"", "Example:", "  lockstep cluster drain bravo"})
    static final class Drain extends HostCommand {
        @Option(names = "--replicas", description = "Move its replicas to other hosts too.")
        private boolean replicas;

        @Option(
                names = "--force",
                description = "Proceed even if a volume would lack redundancy, or etcd its majority.")
        private boolean force;

        @Mixin
        private WaitOption wait = new WaitOption();

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (wait.waits()) {
                drainAndWait(client, replicas, force);
            } else {
                client.drain(host, replicas, force);
            }
            EtcdHealth etcd = client.status().etcd();
            if (etcd != null && etcd.dependsOn(host)) {
                printProgress(("warning: etcd has no majority without its member on %s. While that is stopped, healthy"
                                + " volumes keep serving, but nothing fails over and commands are rejected")
                        .formatted(host));
            }
            printHost(
                    client,
                    "%1$s is %2$s. `lockstep cluster resume %1$s` ends the drain."
                            .formatted(host, wait.waits() ? "drained" : "being drained"));
        }
    }

    @Command(
            name = "resume",
            description = "End the drain of a host.",
            footer = {"", "Example:", "  lockstep cluster resume bravo"})
    static final class Resume extends HostCommand {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            client.resume(host);
            printHost(client, host + " accepts guests, primaries and replicas again.");
        }
    }

    @Command(
            name = "remove",
            description = {
                "Move everything off a host, and remove it from the cluster.",
                "",
                "Run it on another host. If it is interrupted, the host stays drained; run it again. If the cluster was founded with --etcd-hosts, it also removes the host's member of etcd; see `cluster add-etcd`.",
                "",
                "Clients on that host lose their volumes. The host knows the cluster's key until you run `cluster rotate-key`."
            },
            footer = {"", "Example:", "  lockstep cluster remove delta"})
    static final class Remove extends HostCommand {
        @Option(
                names = "--force",
                description = "Remove the host at once. Its volumes have fewer copies until they are rebuilt.")
        private boolean force;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            warnAboutClients(client);
            if (!force) {
                drainAndWait(client, true, false);
            }
            int before = client.status().fault() == null ? client.etcdMembers().size() : 0;
            try {
                client.remove(host, force);
            } catch (IOException e) {
                throw force
                        ? e
                        : new IOException(
                                "%s. The host stays drained until you run `lockstep cluster resume %s`"
                                        .formatted(e.getMessage(), host),
                                e);
            }
            int after = client.etcdMembers().size();
            String text = "Removed %s. If that host still exists, run `systemctl disable --now %s%s` on it."
                    .formatted(host, SystemServices.UNIT, after < before ? " etcd" : "");
            if (after > 0 && after % 2 == 0) {
                text +=
                        "\netcd has %d members left. To replace the removed one, run `lockstep cluster add-etcd` on a further host."
                                .formatted(after);
            }
            text += "\nIt still knows the cluster's key. To replace the key, run `lockstep cluster rotate-key`.";
            print(Json.object().put("removed", host), text);
        }

        /// The drain migrates the guests, unless the removal is forced.
        private void warnAboutClients(ClusterClient client) throws IOException, InterruptedException {
            List<String> used = client.volumesWithClients(host);
            List<String> losing = used.isEmpty()
                    ? used
                    : client.status().volumes().stream()
                            .filter(volume -> used.contains(volume.name()) && (force || volume.guest() == null))
                            .map(VolumeStatus::name)
                            .toList();
            if (!losing.isEmpty()) {
                printProgress("warning: clients on %s use %s, and lose access; connect them to another host"
                        .formatted(host, String.join(", ", losing)));
            }
        }
    }

    @Command(
            name = "set",
            description = "Change settings of the whole cluster.",
            footer = {"", "Example:", "  lockstep cluster set --replace-after 1800"})
    static final class Configure extends ClientCommand {
        @Option(
                names = "--replace-after",
                paramLabel = "SECONDS",
                description =
                        "How long a host or a replica may be unavailable before it is rebuilt on another host. A new cluster has 600.")
        private @Nullable Duration replaceAfter;

        @Option(
                names = "--scrub-interval",
                paramLabel = "TIME",
                converter = Converters.Interval.class,
                description =
                        "The pause between two scrubs of a volume, in seconds or with the unit m, h or d; 0 switches scrubbing off."
                                + " A new cluster has 7d.")
        private @Nullable Duration scrubInterval;

        @Option(
                names = "--scrub-rate",
                paramLabel = "BYTES",
                description =
                        "How much a host scrubs per second, over all volumes of which it is the primary. A new cluster has 32M.")
        private @Nullable Bytes scrubRate;

        @Option(
                names = "--rebuild-rate",
                paramLabel = "BYTES",
                description =
                        "How much a host sends per second to rebuild or move replicas; 0 for no limit, as in a new cluster."
                                + " It does not slow a replica that only catches up, or a rebuild for which writes wait.")
        private @Nullable Bytes rebuildRate;

        @Option(
                names = "--rebalance",
                paramLabel = "on|off",
                description =
                        "Whether replicas move, one at a time, to new hosts, off filling pools and out of shared zones. A new cluster has on.")
        private @Nullable String rebalance;

        @Option(
                names = "--rebalance-after",
                paramLabel = "TIME",
                converter = Converters.Interval.class,
                description =
                        "How long rebalancing waits after a host has joined, returned or been resumed, and after a rebuild. A new cluster has 10m.")
        private @Nullable Duration rebalanceAfter;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            ObjectNode changes = Json.object();
            putSeconds(changes, "replace-after", replaceAfter);
            putSeconds(changes, "scrub-interval", scrubInterval);
            if (scrubRate != null) {
                changes.put("scrub-rate", scrubRate.count());
            }
            if (rebuildRate != null) {
                changes.put("rebuild-rate", rebuildRate.count());
            }
            putSeconds(changes, "rebalance-after", rebalanceAfter);
            if (rebalance != null) {
                if (!List.of("on", "off").contains(rebalance)) {
                    throw new UsageError("--rebalance must be on or off, not " + Names.quote(rebalance));
                }
                changes.put("rebalance", rebalance.equals("on"));
            }
            if (changes.isEmpty()) {
                throw new UsageError(
                        "pass --replace-after, --rebuild-rate, --rebalance, --rebalance-after, --scrub-interval or --scrub-rate");
            }
            JsonNode settings = client.configure(changes);
            // The service of an earlier release returns nothing.
            print(
                    settings.isEmpty()
                            ? Json.object().set("replaceAfterSeconds", changes.get("replace-after"))
                            : settings,
                    describe(settings, changes));
        }

        private static void putSeconds(ObjectNode changes, String name, @Nullable Duration time) {
            if (time != null && time.toNanosPart() != 0) {
                throw new UsageError("--%s must be a whole number of seconds".formatted(name));
            }
            if (time != null) {
                changes.put(name, time.toSeconds());
            }
        }

        private static String describe(JsonNode settings, ObjectNode changes) {
            List<String> lines = new ArrayList<>();
            if (changes.has("replace-after")) {
                lines.add("A lost replica is rebuilt after %s s.".formatted(changes.get("replace-after")));
            }
            if (changes.has("rebuild-rate")) {
                long rate = changes.get("rebuild-rate").asLong();
                lines.add(
                        rate == 0
                                ? "Rebuilds run at full speed."
                                : "Each host sends up to %s/s for rebuilds.".formatted(Sizes.human(rate)));
            }
            if (changes.has("rebalance") || changes.has("rebalance-after")) {
                lines.add(
                        settings.at("/rebalance/enabled").asBoolean()
                                ? "Replicas are rebalanced once all hosts have been steady for %s s."
                                        .formatted(settings.at("/rebalance/afterSeconds"))
                                : "Rebalancing is switched off. A move that has begun is completed.");
            }
            if (changes.has("scrub-interval") || changes.has("scrub-rate")) {
                long interval = settings.at("/scrub/intervalSeconds").asLong();
                lines.add(
                        interval == 0
                                ? "Scrubbing is switched off."
                                : "Each volume is scrubbed every %d s, at up to %s/s on each host."
                                        .formatted(
                                                interval,
                                                Sizes.human(settings.at("/scrub/bytesPerSecond")
                                                        .asLong())));
            }
            return String.join("\n", lines);
        }
    }

    @Command(
            name = "recover",
            description = {
                "Rebuild the catalog from the hosts' pools, after etcd has lost data.",
                "",
                "Start etcd first, empty: a snapshot could promote an outdated replica. The command deletes no replica, and can be repeated."
            },
            footer = {"", "Example:", "  lockstep cluster recover"})
    static final class Recover extends ClientCommand {
        @Option(
                names = "--force",
                description = "Proceed even if some hosts do not respond. Changes that only they know of are lost.")
        private boolean force;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            ClusterClient.Recovery result = client.recover(force);
            print(
                    RecordJson.tree(result),
                    "%s: %d hosts, %d volumes."
                            .formatted(
                                    result.restored() ? "Restored the catalog" : "etcd already has the newest catalog",
                                    result.hosts(),
                                    result.volumes()));
        }
    }
}
