package dev.lockstep.cluster.access;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.HostRecord;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The catalog's record of the last key rotation. It holds no secret.
///
/// @param key the fingerprint of the new key
/// @param previous the fingerprint of the key that it replaces
/// @param leftOut the hosts that have missed the last phase, and have not returned
/// @param excluded the hosts that had been removed when the new key was generated, and so have never had it
public record KeyRecord(String key, String previous, Phase phase, List<String> leftOut, List<String> excluded) {
    public static final String KEY = Catalog.KEY_ROTATION;

    /// What the hosts are doing. A phase begins when all hosts that take part have completed the one before.
    public enum Phase {
        /// They accept the new key too.
        ACCEPT,
        /// They connect with the new key.
        SWITCH,
        /// They stop accepting the previous key.
        RETIRE,
        DONE;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    public KeyRecord {
        Objects.requireNonNull(key);
        Objects.requireNonNull(previous);
        Objects.requireNonNull(phase);
        leftOut = List.copyOf(leftOut);
        excluded = List.copyOf(excluded);
    }

    /// Returns the record; empty if the key has never been rotated.
    public static Optional<KeyRecord> of(Catalog catalog) {
        return catalog.record(KEY, KeyRecord.class);
    }

    /// Returns the record with which a rotation begins. It may replace one whose key no host uses yet.
    public static KeyRecord begin(Catalog catalog, ClusterKey current, ClusterKey next) {
        return new KeyRecord(
                next.fingerprint(),
                current.fingerprint(),
                Phase.ACCEPT,
                of(catalog).map(KeyRecord::leftOut).orElse(List.of()),
                removedHosts(catalog));
    }

    /// Returns the edit that keeps a rotation out of a recovered catalog, if other hosts have made it among themselves
    /// after etcd had lost data. Those hosts count as left out, so the status names them until they have rejoined.
    ///
    /// @param own the catalog of the recovering host
    /// @param stored the catalog in etcd
    /// @param current the fingerprint of the recovering host's key
    public static CatalogEdit discardDiverged(Catalog own, Catalog stored, Catalog recovered, String current) {
        KeyRecord known = of(own).orElse(new KeyRecord(current, current, Phase.DONE, List.of(), List.of()));
        Optional<KeyRecord> diverged = of(stored)
                .filter(it -> !it.key.equals(known.key) && (it.previous.equals(current) || of(own).isEmpty()));
        if (diverged.isEmpty()) {
            return new CatalogEdit();
        }
        KeyRecord kept =
                of(recovered).filter(it -> !it.key.equals(diverged.get().key)).orElse(known);
        List<String> rotated = stored.presentNames(it -> !diverged.get().leftOut.contains(it));
        List<String> leftOut = recovered.presentNames(it -> rotated.contains(it) || kept.leftOut.contains(it));
        return new CatalogEdit().put(KEY, new KeyRecord(kept.key, kept.previous, kept.phase, leftOut, kept.excluded));
    }

    /// Returns the removed hosts that may know the cluster's key.
    public static List<String> removedHolders(Catalog catalog) {
        List<String> excluded = of(catalog).map(KeyRecord::excluded).orElse(List.of());
        return removedHosts(catalog).stream()
                .filter(host -> !excluded.contains(host))
                .toList();
    }

    private static List<String> removedHosts(Catalog catalog) {
        return catalog.hosts().values().stream()
                .filter(host -> host.mode() == HostRecord.Mode.REMOVED)
                .map(HostRecord::name)
                .toList();
    }

    /// Whether hosts may be connecting with the new key while others still accept the previous one. Such a rotation
    /// must be completed before the next one begins.
    public boolean mustComplete() {
        return phase == Phase.SWITCH || phase == Phase.RETIRE;
    }

    /// Whether a host whose current key has this fingerprint can reach the others.
    public boolean admits(String fingerprint) {
        return switch (phase) {
            case ACCEPT -> fingerprint.equals(previous);
            case SWITCH -> fingerprint.equals(previous) || fingerprint.equals(key);
            case RETIRE, DONE -> fingerprint.equals(key);
        };
    }

    /// Whether a host can complete this phase.
    ///
    /// @param held the fingerprints of its keys, the current one first
    public boolean suits(List<String> held) {
        return !held.isEmpty() && admits(held.getFirst()) && (phase == Phase.ACCEPT || held.contains(key));
    }

    /// Returns the keys of a host that has completed this phase; empty if it cannot.
    ///
    /// @param offered the new key, in the phase that distributes it
    public Optional<KeyRing> target(KeyRing ring, @Nullable ClusterKey offered) {
        if (!admits(ring.current().fingerprint())) {
            return Optional.empty();
        }
        return switch (phase) {
            case ACCEPT ->
                Optional.ofNullable(offered)
                        .filter(next -> next.fingerprint().equals(key))
                        .map(next -> new KeyRing(ring.current(), next));
            case SWITCH ->
                ring.find(key).map(next -> new KeyRing(next, ring.find(previous).orElse(null)));
            case RETIRE, DONE -> Optional.of(new KeyRing(ring.current(), null));
        };
    }

    /// Returns the record of the next phase.
    ///
    /// @param missing the hosts that have not completed this one
    public KeyRecord advance(List<String> missing) {
        Phase next = switch (phase) {
            case ACCEPT -> Phase.SWITCH;
            case SWITCH -> Phase.RETIRE;
            case RETIRE, DONE -> Phase.DONE;
        };
        return new KeyRecord(key, previous, next, missing, excluded);
    }

    /// Returns the record after a host has obtained the new key by joining.
    public KeyRecord withReturned(String host) {
        return new KeyRecord(key, previous, phase, without(leftOut, host), without(excluded, host));
    }

    private static List<String> without(List<String> hosts, String host) {
        return hosts.stream().filter(each -> !each.equals(host)).toList();
    }
}
