package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.catalog.HostRecord;
import picocli.CommandLine.Option;

/// The properties of a host by which replicas are placed.
final class PlacementOptions {
    static final String WITNESS = "--witness";

    @Option(
            names = "--zone",
            paramLabel = "NAME",
            description =
                    "This host's failure domain, such as a rack. The replicas of a volume are placed in different zones if possible. Default: none.")
    private String zone = "";

    @Option(
            names = "--capacity",
            paramLabel = "BYTES",
            description =
                    "The limit for the sum of the sizes of this host's replicas, with an optional suffix K, M, G or T. It may exceed the"
                            + " size of the pool. Default: a new, empty volume must fit into the pool's free space.")
    private Converters.Bytes capacity = new Converters.Bytes(0);

    @Option(
            names = WITNESS,
            description =
                    "Place neither replicas nor guests on this host. As the third member of etcd, it lets two storage hosts fail over.")
    private boolean witness;

    /// Returns the zone; empty for none.
    String zone() {
        return zone;
    }

    /// Returns the limit; 0 for none.
    long capacityBytes() {
        if (witness && capacity.count() != 0) {
            throw new UsageError("a witness stores no replicas; omit either --witness or --capacity");
        }
        return witness ? HostRecord.WITNESS_CAPACITY : capacity.count();
    }
}
