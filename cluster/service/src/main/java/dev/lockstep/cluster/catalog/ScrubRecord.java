package dev.lockstep.cluster.catalog;

import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The last complete comparison of a volume's replicas, and the scrub that is under way.
///
/// The volume's primary stores it beside the membership record, with which it is deleted. It is not a part of the
/// catalog, so that a change costs the other hosts no write to their pools.
///
/// @param completedMs when the last comparison ended, since the epoch; 0 if there has been none
public record ScrubRecord(long completedMs, Pass last, Pass current) {
    public static final ScrubRecord NONE = new ScrubRecord(0, Pass.NEW, Pass.NEW);

    /// A comparison from the start of the volume up to an offset.
    ///
    /// @param differingBytes the size of the ranges that were left different
    /// @param repairedHosts the hosts whose replicas were rewritten
    public record Pass(long endBytes, long repairedBytes, long differingBytes, List<String> repairedHosts) {
        public static final Pass NEW = new Pass(0, 0, 0, List.of());

        public Pass {
            if (endBytes < 0) {
                throw new IllegalArgumentException("the offset is negative");
            }
            repairedHosts = List.copyOf(repairedHosts);
        }

        /// Returns the pass after one more step.
        public Pass plus(long end, long repaired, long differing, Collection<String> hosts) {
            return new Pass(
                    end,
                    repairedBytes + repaired,
                    differingBytes + differing,
                    Stream.concat(repairedHosts.stream(), hosts.stream())
                            .distinct()
                            .sorted()
                            .toList());
        }
    }

    public ScrubRecord {
        Objects.requireNonNull(last);
        Objects.requireNonNull(current);
    }

    /// Returns how many bytes are known to differ, from the last comparison or from the present one.
    public long differingBytes() {
        return Math.max(last.differingBytes, current.differingBytes);
    }

    /// Stores the record, unless the volume's membership record has been deleted.
    public void store(EtcdClient etcd, String membershipId) throws IOException, InterruptedException {
        String prefix = CatalogStore.ROOT + membershipId;
        ObjectNode transaction = Json.object();
        transaction
                .putArray("compare")
                .add(CatalogStore.key(prefix + "/members")
                        .put("target", "VERSION")
                        .put("result", "GREATER")
                        .put("version", 0));
        transaction
                .putArray("success")
                .add(CatalogStore.operation(prefix + "/scrub", Optional.of(RecordJson.text(this))));
        JsonNode _ = etcd.call("kv/txn", transaction);
    }
}
