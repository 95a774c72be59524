package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;

/// The options that all job drivers share.
///
/// @param job the job ID, for messages that name a node's users
/// @param layers how many images of the source's chain to copy, from the top: [#ALL], a count, or 0 to handle only
///     new writes
/// @param requests the size and number of concurrent requests
/// @param filterName the node name of the job's filter; empty to generate one
/// @param drainTimeout the time-out for draining requests before a graph change
public record LiveOptions(
        Graph graph, String job, int layers, Requests requests, String filterName, Duration drainTimeout) {
    /// The whole chain, including unallocated ranges.
    public static final int ALL = Integer.MAX_VALUE;

    /// The allocated ranges of the whole chain. A count of its images would not cover them: the lowest image, such as
    /// a quorum or a slice, may report the depths of a chain inside it.
    public static final int ALLOCATED = ALL - 1;

    /// How long a guest waits for a job's target by default. Linux resets a SCSI disk after 30 s.
    static final Duration GUEST_TIMEOUT = Duration.ofSeconds(20);

    /// Copy options without zero detection.
    static final CopyOptions NO_ZERO_DETECTION = new CopyOptions(
            CopyOptions.REQUEST_BYTES_DEFAULT, CopyOptions.WORKERS_DEFAULT, 0, 1, true, false, false, true, false);

    /// Copy options that treat each aligned 64 KiB of zeroes as a hole.
    static final CopyOptions ZERO_DETECTION = new CopyOptions(
            CopyOptions.REQUEST_BYTES_DEFAULT,
            CopyOptions.WORKERS_DEFAULT,
            64 << 10,
            1,
            true,
            false,
            false,
            true,
            false);

    /// The size and concurrency of a job's requests.
    ///
    /// @param bytes the maximum size, a power of two
    /// @param most the maximum number in flight
    public record Requests(int bytes, int most) {
        private static final int BYTES_MIN = 64 << 10;

        /// Large enough to be efficient, and small enough to fit a core's cache and to delay the guest little.
        public static final Requests DEFAULT = new Requests(256 << 10, 2 * CopyOptions.WORKERS_DEFAULT);

        /// For commit and stream. The size is QEMU's, since it shows in the progress of a rate-limited job.
        public static final Requests IN_CHAINS = new Requests(512 << 10, CopyOptions.WORKERS_DEFAULT);

        /// The supported values that are closest to the given ones.
        public static Requests near(long bytes, long most) {
            long highest = Long.highestOneBit(Math.clamp(bytes, BYTES_MIN, DEFAULT.bytes));
            return new Requests((int) highest, Math.clamp(most, 1, DEFAULT.most));
        }
    }

    /// Applies the request limits to copy options.
    CopyOptions copying(CopyOptions common) {
        return common.withRequests(requests.bytes(), requests.most());
    }

    /// Whether an extent of the source is copied.
    ///
    /// @param below the number of images above the source
    boolean copies(Extent extent, int below) {
        int depth = extent.depth() - below;
        return layers == ALL || (depth > 0 && depth <= layers);
    }

    /// Fails the requests of a target or its descendants that wait for a disconnected peer.
    ///
    /// @param disk the guest's disk, whose requests keep waiting even if it is below the target
    void stopWaiting(Gate target, Node disk) {
        abortables(target, node -> !graph.isAbove(disk, node)).forEach(Abortable::stopWaiting);
    }

    /// Closes the connections of a target that has requests in flight, unless they have other users.
    void abortConnections(Gate target, BlockException cause) {
        if (target.inFlight() > 0) {
            abortables(target, node -> Set.copyOf(graph.users(node)).size() == 1)
                    .forEach(each -> each.abort(cause));
        }
    }

    /// Lists the abortable devices below an edge that can be reached through accepted nodes.
    private List<Abortable> abortables(Gate edge, Predicate<Node> accepted) {
        List<Abortable> found = new ArrayList<>();
        Node node = graph.target(edge);
        if (node != null && accepted.test(node)) {
            if (node.bare() instanceof Abortable abortable) {
                found.add(abortable);
            }
            node.children().values().forEach(child -> found.addAll(abortables(child, accepted)));
        }
        return found;
    }

    String user() {
        return EdgeReport.jobUser(job);
    }
}
