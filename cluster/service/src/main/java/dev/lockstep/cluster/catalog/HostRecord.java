package dev.lockstep.cluster.catalog;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import java.util.Locale;
import java.util.Objects;

/// A host of the cluster.
///
/// @param name also its name as a member of a volume
/// @param zone its failure domain; empty if it shares none with other hosts
/// @param listen the address for replicated and forwarded requests
/// @param monitor the address of its monitor, for the other hosts
/// @param capacityBytes the limit for the sum of its replicas' sizes; 0 for none, in which case a new replica must
///     fit into the free space of the pool
public record HostRecord(String name, String zone, String listen, String monitor, long capacityBytes, Mode mode) {
    /// The capacity that marks a witness. No replica fits into it, so hosts of every release place none there.
    public static final long WITNESS_CAPACITY = 1;

    /// What the operator has requested for a host.
    public enum Mode {
        ACTIVE,
        /// It keeps its replicas, but gives up its primaries and receives no new replicas.
        DRAINED,
        /// It is drained, and its replicas move to other hosts.
        EVACUATED,
        /// It has left the cluster. The record remains, so that the host learns this if it returns.
        REMOVED;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    public HostRecord {
        Names.checkHost(name);
        if (!zone.isEmpty()) {
            Names.checkLabel("zone", zone);
        }
        Address _ = Address.parse(listen);
        Address _ = Address.parse(monitor);
        Objects.requireNonNull(mode);
        if (capacityBytes < 0) {
            throw new IllegalArgumentException("--capacity must not be negative");
        }
    }

    /// Whether the host only takes part in decisions, and has neither replicas nor guests.
    public boolean isWitness() {
        return capacityBytes == WITNESS_CAPACITY;
    }

    /// Returns the host as a member of a volume.
    public Member toMember() {
        return new Member(name, listen, monitor);
    }

    public HostRecord withMode(Mode next) {
        return new HostRecord(name, zone, listen, monitor, capacityBytes, next);
    }
}
