package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.AllSettings;
import dev.lockstep.cluster.ClusterCalls.Settings;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.control.command.ArgumentRecord;
import dev.lockstep.qmp.Json;
import dev.lockstep.scrub.ScrubSettings;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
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
            DriveCommand.class,
            ClusterCommand.Drain.class,
            ClusterCommand.Resume.class,
            ClusterCommand.Remove.class,
            ShutdownCommand.class,
            SetAddressCommand.class,
            AddEtcdCommand.class,
            RotateKeyCommand.class,
            KeyHelperCommand.class,
            MountCommands.Serve.class,
            ClusterCommand.Depart.class,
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
public final class ClusterCommand extends CommandGroup {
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
                new Waiting(client, this::printProgress).untilHealthy();
            }
            ClusterStatus status = client.status();
            print(RecordJson.tree(status), StatusText.of(status));
        }
    }

    /// A command that acts on one host.
    abstract static class HostCommand extends ClientCommand {
        @Parameters(index = "0", paramLabel = "HOST", description = "The host's name in the cluster.")
        String host = "";

        final DrainProcedure procedure(ClusterClient client) {
            return new DrainProcedure(client, host, this::printProgress);
        }

        final void printHost(ClusterClient client, String text) throws IOException, InterruptedException {
            print(RecordJson.tree(procedure(client).find(client.status())), text);
        }
    }

    @Command(
            name = "drain",
            description = {
                "Move the guests and the primaries off a host, for maintenance.",
                "",
                "The host keeps its replicas and receives no new ones. The command is rejected if a volume would lack redundancy without the host, or etcd its majority. If a guest cannot leave, it fails with the cause, and the host stays drained."
            },
            footer = {"", "Example:", "  lockstep cluster drain bravo"})
    static final class Drain extends HostCommand {
        @Option(names = "--replicas", description = "Move its replicas to other hosts too.")
        private boolean replicas;

        @Option(
                names = "--force",
                description = "Proceed even if a volume would lack redundancy, or etcd its majority.")
        private boolean force;

        @Option(
                names = "--restart-guests",
                description = "Shut down each guest that cannot migrate, and start it on another host.")
        private boolean restartsGuests;

        @Mixin
        private WaitOption wait = new WaitOption();

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (restartsGuests && !wait.waits()) {
                throw new UsageError("--restart-guests waits for the migrations; omit --no-wait");
            }
            new DrainProcedure(client, host, restartsGuests, this::printProgress).drain(replicas, force, wait.waits());
            printHost(
                    client,
                    "%1$s is %2$s. `lockstep cluster resume %1$s` ends the drain."
                            .formatted(host, wait.waits() ? "drained" : "being drained"));
        }
    }

    @Command(
            name = "depart",
            hidden = true,
            description =
                    "Migrate the guests off this host. lockstep-migrate.service runs this command when the machine shuts down.",
            footer = {"", "Example:", "  lockstep cluster depart --timeout 300"})
    static final class Depart implements Callable<Integer> {
        @Mixin
        private ClusterOption cluster = new ClusterOption();

        @Option(
                names = "--timeout",
                paramLabel = "SECONDS",
                required = true,
                description = "How long the migrations may take.")
        private Duration timeout = Duration.ZERO;

        @Override
        public Integer call() throws IOException, InterruptedException {
            try (ClusterClient client = cluster.client()) {
                var _ = client.call(
                        ClusterCalls.DEPART.within(timeout.plusMinutes(1)),
                        new ClusterCalls.Depart(timeout.toSeconds()));
            }
            return 0;
        }
    }

    @Command(
            name = "resume",
            description = "End the drain of a host, and clear the warning about its drive.",
            footer = {"", "Example:", "  lockstep cluster resume bravo"})
    static final class Resume extends HostCommand {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.call(ClusterCalls.RESUME, new ClusterCalls.Named(host));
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
            DrainProcedure.Removal removal = procedure(client).remove(force);
            int after = removal.etcdMembersAfter();
            String text = "Removed %s. If that host still exists, run `systemctl disable --now %s%s` on it."
                    .formatted(host, SystemServices.UNIT, after < removal.etcdMembersBefore() ? " etcd" : "");
            if (after > 0 && after % 2 == 0) {
                text +=
                        "\netcd has %d members left. To replace the removed one, run `lockstep cluster add-etcd` on a further host."
                                .formatted(after);
            }
            text += "\nIt still knows the cluster's key. To replace the key, run `lockstep cluster rotate-key`.";
            print(Json.object().put("removed", host), text);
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
                        "How much a host copies per second for rebuilds, resyncs, moves, snapshots and clones; 0 for no limit, as in a new cluster."
                                + " It does not slow a copy for which writes wait.")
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
            if (rebalance != null && !List.of("on", "off").contains(rebalance)) {
                throw new UsageError("--rebalance must be on or off, not " + Names.quote(rebalance));
            }
            Settings changes = new Settings(
                    seconds("replace-after", replaceAfter),
                    seconds("scrub-interval", scrubInterval),
                    scrubRate == null ? null : scrubRate.count(),
                    rebuildRate == null ? null : rebuildRate.count(),
                    rebalance == null ? null : rebalance.equals("on"),
                    seconds("rebalance-after", rebalanceAfter));
            if (ArgumentRecord.given(changes).isEmpty()) {
                throw new UsageError(
                        "pass --replace-after, --rebuild-rate, --rebalance, --rebalance-after, --scrub-interval or --scrub-rate");
            }
            AllSettings settings = client.call(ClusterCalls.SET, changes);
            print(RecordJson.tree(settings).removeNulls(), describe(settings, changes));
        }

        private static @Nullable Long seconds(String name, @Nullable Duration time) {
            if (time != null && time.toNanosPart() != 0) {
                throw new UsageError("--%s must be a whole number of seconds".formatted(name));
            }
            return time == null ? null : time.toSeconds();
        }

        private static String describe(AllSettings settings, Settings changes) {
            List<String> lines = new ArrayList<>();
            if (changes.replaceAfter() != null) {
                lines.add("A lost replica is rebuilt after %d s.".formatted(changes.replaceAfter()));
            }
            Long rate = changes.rebuildRate();
            if (rate != null) {
                lines.add(
                        rate == 0
                                ? "Rebuilds run at full speed."
                                : "Each host sends up to %s/s for rebuilds.".formatted(Sizes.human(rate)));
            }
            RebalanceSettings rebalancing = settings.rebalance();
            if (changes.rebalance() != null || changes.rebalanceAfter() != null) {
                lines.add(
                        rebalancing.enabled()
                                ? "Replicas are rebalanced once all hosts have been steady for %d s."
                                        .formatted(rebalancing.afterSeconds())
                                : "Rebalancing is switched off. A move that has begun is completed.");
            }
            ScrubSettings scrub = settings.scrub();
            if (changes.scrubInterval() != null || changes.scrubRate() != null) {
                lines.add(
                        scrub.isEnabled()
                                ? "Each volume is scrubbed every %d s, at up to %s/s on each host."
                                        .formatted(scrub.intervalSeconds(), Sizes.human(scrub.bytesPerSecond()))
                                : "Scrubbing is switched off.");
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
            ClusterCalls.Recovery result = client.recover(force);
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
