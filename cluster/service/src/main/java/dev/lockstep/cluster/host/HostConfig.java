package dev.lockstep.cluster.host;

import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The configuration of one host.
///
/// @param name the host's name in the cluster
/// @param zone its failure domain; empty for none
/// @param pool the directory of its replicas
/// @param capacityBytes the limit for the sum of its replicas' sizes; 0 to go by the free space of the pool
/// @param export where clients connect, with a volume's name as the export name
/// @param listen where other hosts send requests; they must be able to connect to it as it is written
/// @param monitor where other hosts and the commands connect, likewise
/// @param formerAddresses the values of `listen` that `cluster set-address` is replacing; usually none
/// @param control a Unix socket that also accepts the commands of a `ClusterClient`; null for none
/// @param insecure whether addresses that other hosts can reach are allowed without TLS
/// @param credential a fingerprint of the key or the authority in `tls`, which must be equal on all hosts
/// @param heartbeatTimeout how long another host may be silent before its volumes fail over
/// @param replaceAfter the initial `replace-after`, if this host founds the cluster
/// @param keys the source of `tls` and `credential` if the key can be rotated; otherwise null
public record HostConfig(
        String name,
        String zone,
        Path pool,
        long capacityBytes,
        Address export,
        Address listen,
        Address monitor,
        List<Address> formerAddresses,
        @Nullable Address control,
        ArbiterOptions etcd,
        PairTls tls,
        boolean insecure,
        String credential,
        Duration heartbeatTimeout,
        Duration replaceAfter,
        @Nullable HostKeys keys) {

    /// Returns the fingerprint of the key that the host uses now.
    public String currentCredential() throws IOException {
        return keys == null ? credential : keys.ring().current().fingerprint();
    }

    /// Returns the settings with which this host would found a cluster.
    ///
    /// @throws IllegalArgumentException if `replaceAfter` is out of range
    public ClusterSettings toSettings() {
        return new ClusterSettings(
                ClusterSettings.idOf(credential), replaceAfter.toSeconds(), ClusterSettings.REBUILDS_PER_HOST_DEFAULT);
    }

    /// Returns the record with which the host joins.
    ///
    /// @throws IllegalArgumentException if the name, the zone or the capacity is invalid
    public HostRecord toRecord() {
        return new HostRecord(name, zone, listen.toString(), monitor.toString(), capacityBytes, HostRecord.Mode.ACTIVE);
    }
}
