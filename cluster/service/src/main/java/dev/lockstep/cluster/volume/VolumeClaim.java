package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// The right of one host to map a volume, and the fence that enforces it. The key is `claims/VOLUME-ID`.
///
/// @param id random; it distinguishes the claim from the holder's earlier ones
/// @param holder null after a release
/// @param former the ID of the claim that each earlier holder had. Such a host may have a device with outdated caches,
///     so it stays fenced until it has disabled that device and removed itself
/// @param fenced whether the primary has confirmed the [#writers]
/// @param owner presumed from the volume's name unless `ownerOf` is the `id`
/// @param ownerOf the ID of the claim for which the owner was recorded. Release 0.2.0-beta5 records none, and
///     neither does a `volume-claim` with `to` and without `owner`
public record VolumeClaim(
        String volume,
        String volumeId,
        String id,
        @Nullable String holder,
        Map<String, String> former,
        boolean fenced,
        ClaimOwner owner,
        @Nullable String ownerOf) {
    private static final String PREFIX = "claims/";

    /// A writer that is not a valid name of a host, because an empty set would admit all.
    private static final String NO_HOST = "(none)";

    public VolumeClaim {
        former = Sorted.copyOf(former);
        owner = Objects.equals(id, ownerOf) ? owner : ClaimOwner.presume(volume);
    }

    /// Returns the predecessor of a volume's first claim.
    public static VolumeClaim none(VolumeRecord volume) {
        return new VolumeClaim(volume.name(), volume.id(), "", null, Map.of(), false, ClaimOwner.OPERATOR, null);
    }

    public static Collection<VolumeClaim> all(Catalog catalog) {
        return catalog.records(PREFIX, VolumeClaim.class).values();
    }

    /// Returns the record of the volume that has a name now.
    public static Optional<VolumeClaim> of(Catalog catalog, String volume) {
        return Optional.ofNullable(catalog.volumes().get(volume))
                .flatMap(it -> catalog.record(PREFIX + it.id(), VolumeClaim.class));
    }

    /// Returns the record of a volume that a host holds.
    public static Optional<VolumeClaim> held(Catalog catalog, String volume) {
        return of(catalog, volume).filter(it -> it.holder != null);
    }

    public static Optional<String> holderOf(Catalog catalog, String volume) {
        return of(catalog, volume).map(VolumeClaim::holder);
    }

    /// Returns the names of the volumes that a host holds.
    public static List<String> heldBy(Catalog catalog, String host) {
        return all(catalog).stream()
                .filter(it -> host.equals(it.holder))
                .map(VolumeClaim::volume)
                .sorted()
                .toList();
    }

    /// Rejects a volume that a host holds, whether or not that host responds.
    public static void requireNoHolder(Catalog catalog, String volume) throws IOException {
        Optional<VolumeClaim> claim = held(catalog, volume);
        if (claim.isPresent()) {
            throw new IOException(claim.get().describe());
        }
    }

    /// Returns the cause and the remedy for an operation that the holder prevents.
    public String describe() {
        return owner.describe(volume, Objects.requireNonNull(holder));
    }

    /// Whether it is certain that the claim belongs to another party than this one.
    public boolean isForeignTo(ClaimOwner party) {
        return id.equals(ownerOf) && owner != party;
    }

    /// Whether a party may use the claim without force. A presumed owner never excludes an orchestrator, which also
    /// attaches volumes with other names, and cannot pass `--force`.
    public boolean admits(ClaimOwner party) {
        return party == ClaimOwner.ORCHESTRATOR ? !isForeignTo(party) : owner == party;
    }

    /// Returns why the fence of a guest must not replace this one.
    public Optional<String> obstacleToGuest(Catalog catalog) {
        if (holder != null) {
            return Optional.of(describe());
        }
        return catalog.presentNames(former::containsKey).stream()
                .findFirst()
                .map(it -> "%s may still have the volume %s mounted; start that host, or remove it from the cluster"
                        .formatted(it, volume))
                .or(() -> fenced
                        ? Optional.empty()
                        : Optional.of("the volume %s is being released; try again".formatted(volume)));
    }

    public String key() {
        return PREFIX + volumeId;
    }

    /// Returns the hosts that may write; empty for all.
    public Set<String> writers(Catalog catalog) {
        if (holder != null) {
            return Set.of(holder);
        }
        List<String> others = catalog.presentNames(it -> !former.containsKey(it));
        return former.isEmpty() ? Set.of() : others.isEmpty() ? Set.of(NO_HOST) : Set.copyOf(others);
    }

    /// Returns the claim that succeeds this one.
    ///
    /// @param next null for a release
    public VolumeClaim passTo(@Nullable String next) {
        Map<String, String> earlier = new TreeMap<>(former);
        if (holder != null) {
            earlier.put(holder, id);
        }
        return new VolumeClaim(volume, volumeId, Names.randomId(), next, earlier, false, owner, null);
    }

    public VolumeClaim withOwner(ClaimOwner party) {
        return new VolumeClaim(volume, volumeId, id, holder, former, fenced, party, id);
    }

    public VolumeClaim withoutFormer(String host) {
        Map<String, String> rest = new TreeMap<>(former);
        rest.remove(host);
        return new VolumeClaim(volume, volumeId, id, holder, rest, fenced && holder != null, owner, ownerOf);
    }

    /// Returns the edit that follows the primary's confirmation. It deletes a record that fences no host.
    public CatalogEdit confirmation() {
        return holder == null && former.isEmpty()
                ? new CatalogEdit().delete(key())
                : new VolumeClaim(volume, volumeId, id, holder, former, true, owner, ownerOf).toEdit();
    }

    public CatalogEdit toEdit() {
        return new CatalogEdit().put(key(), this);
    }
}
