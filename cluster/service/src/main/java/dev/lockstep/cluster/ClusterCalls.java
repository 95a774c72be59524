package dev.lockstep.cluster;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.RebuildSettings;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.event.EventList;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.scrub.ScrubSettings;
import java.util.SortedMap;
import org.jspecify.annotations.Nullable;

/// The operator's commands for the hosts, and for the cluster as a whole.
public final class ClusterCalls {
    public record Named(@Argument("The host's name.") String name) {}

    public record Drain(
            @Argument("The host's name.") String name,

            @Argument(value = "Move its replicas away too.", otherwise = "false")
            boolean replicas,

            @Argument(value = "Proceed even if volumes lose redundancy, or etcd its majority.", otherwise = "false")
            boolean force) {}

    public record Depart(
            @Argument("How many seconds the migrations may take.")
            long timeout) {}

    public record Remove(
            @Argument("The host's name.") String name,

            @Argument(value = "Proceed even if volumes lose redundancy.", otherwise = "false")
            boolean force) {}

    public record Settings(
            @Argument("How many seconds a host may be away before its replicas are rebuilt.") @Nullable
            Long replaceAfter,

            @Argument("The seconds between two scrubs of a volume; 0 for none.") @Nullable
            Long scrubInterval,

            @Argument("How many bytes a host scrubs per second.") @Nullable
            Long scrubRate,

            @Argument("How many bytes per second a host sends to rebuild or move replicas; 0 for no limit.") @Nullable
            Long rebuildRate,

            @Argument("Whether replicas are rebalanced.") @Nullable
            Boolean rebalance,

            @Argument("How many seconds the hosts must have been steady before replicas are rebalanced.") @Nullable
            Long rebalanceAfter) {}

    /// The result of `cluster-set`.
    public record AllSettings(
            long replaceAfterSeconds, long rebuildBytesPerSecond, RebalanceSettings rebalance, ScrubSettings scrub) {
        /// The settings of a new cluster.
        public static final AllSettings DEFAULT = of(Catalog.EMPTY);

        public static AllSettings of(Catalog catalog) {
            return new AllSettings(
                    catalog.version() == 0
                            ? ClusterSettings.REPLACE_AFTER_DEFAULT.toSeconds()
                            : catalog.settings().replaceAfterSeconds(),
                    RebuildSettings.of(catalog).bytesPerSecond(),
                    RebalanceSettings.of(catalog),
                    catalog.scrubSettings());
        }

        /// Returns the arguments of `cluster-set` that lead to these settings.
        public Settings toRequest() {
            return new Settings(
                    replaceAfterSeconds,
                    scrub.intervalSeconds(),
                    scrub.bytesPerSecond(),
                    rebuildBytesPerSecond,
                    rebalance.enabled(),
                    rebalance.afterSeconds());
        }
    }

    public record Recover(
            @Argument(value = "Proceed even if some hosts do not respond.", otherwise = "false")
            boolean force) {}

    /// The result of `cluster-recover`.
    ///
    /// @param restored false if etcd already had the newest catalog
    public record Recovery(boolean restored, int hosts, int volumes) {}

    public record EventQuery(
            @Argument("The earliest time, in milliseconds since the epoch.") @Nullable
            Long since,

            @Argument("The latest time, in milliseconds since the epoch.") @Nullable
            Long until,

            @Argument("Only events of this kind.") @Nullable String kind,

            @Argument("Only events that concern this host.") @Nullable
            String host,

            @Argument("Only events that concern this volume.") @Nullable
            String volume,

            @Argument("Only events that concern this guest or its present volumes.") @Nullable
            String guest,

            @Argument(value = "How many of the newest events to return, up to 10,000.", otherwise = "100")
            long limit) {}

    public record Shutdown(
            @Argument(value = "Whether to power the guests off without a shutdown.", otherwise = "false")
            boolean force) {}

    /// The result of `cluster-stop`.
    ///
    /// @param hosts for each host, [#STOPPED], [#OFFLINE] or the message of its failure
    public record Stopped(@JsonValue SortedMap<String, String> hosts) {
        public static final String STOPPED = "stopped";
        public static final String OFFLINE = "offline";

        @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
        public Stopped {}
    }

    public static final Call<Nothing, ClusterStatus> STATUS = Call.command(
            "cluster-status", "Returns the status of all hosts and volumes.", Nothing.class, ClusterStatus.class);
    public static final Call<EventQuery, EventList> EVENTS = Call.command(
            "cluster-events",
            "Returns the events of all hosts that respond. It works without etcd.",
            EventQuery.class,
            EventList.class);
    public static final Call<Drain, Nothing> DRAIN =
            Call.command("cluster-drain", "Requests that a host gives up its primaries.", Drain.class, Nothing.class);
    public static final Call<Depart, Nothing> DEPART = Call.command(
            "x-host-depart",
            "Announces that this host's machine shuts down, and migrates its guests to the hosts that keep running.",
            Depart.class,
            Nothing.class);
    public static final Call<Named, Nothing> RESUME = Call.command(
            "cluster-resume",
            "Ends the drain of a host, and clears the warning about its drive.",
            Named.class,
            Nothing.class);
    public static final Call<Remove, Nothing> REMOVE = Call.command(
            "cluster-remove",
            "Removes a host from the cluster, and its member from the etcd that `cluster init` has configured.",
            Remove.class,
            Nothing.class);
    public static final Call<Named, String[]> CLIENT_LIST = Call.command(
            "cluster-client-list",
            "Returns the names of the volumes that have clients on a host; none if it does not respond.",
            Named.class,
            String[].class);
    public static final Call<Nothing, EtcdMember[]> ETCD_MEMBERS = Call.command(
            "cluster-etcd-members",
            "Returns the members of the etcd that `cluster init` has configured; none for another etcd.",
            Nothing.class,
            EtcdMember[].class);
    public static final Call<Nothing, EtcdMember[]> ADD_ETCD = Call.command(
            "cluster-add-etcd",
            "Adds a member for this host to the etcd that `cluster init` has configured, and returns all members. It does not start the member.",
            Nothing.class,
            EtcdMember[].class);
    public static final Call<Settings, AllSettings> SET = Call.command(
            "cluster-set",
            "Changes the given settings of the cluster, and returns all of them.",
            Settings.class,
            AllSettings.class);
    public static final Call<Recover, Recovery> RECOVER = Call.command(
            "cluster-recover",
            "Rebuilds the catalog from the pools after etcd has lost data.",
            Recover.class,
            Recovery.class);
    public static final Call<Shutdown, Nothing> SHUTDOWN = Call.command(
            "cluster-shutdown",
            "Requests that all guests shut down, and stay off until the services have restarted.",
            Shutdown.class,
            Nothing.class);
    public static final Call<Nothing, Nothing> CANCEL_SHUTDOWN =
            Call.command("cluster-cancel-shutdown", "Withdraws `cluster-shutdown`.", Nothing.class, Nothing.class);
    public static final Call<Nothing, Stopped> STOP = Call.command(
            "cluster-stop",
            "Stops the volumes and the services of all hosts, after `cluster-shutdown`. Returns, by host, `stopped`, `offline` or an error.",
            Nothing.class,
            Stopped.class);

    private ClusterCalls() {}
}
