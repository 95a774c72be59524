package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.stream.Stream;

/// Keeps the schedules for all away from a new volume until it has joined the guest for which it was created.
///
/// @param untilMs when they cover it nevertheless, since the epoch; 0 for never
public record Deferral(long untilMs) {
    private static final String KEYS = "schedule-deferrals/";

    /// The time that a clone or a restore has to add the guest of its complete volumes.
    private static final Duration GUEST_TIMEOUT = Duration.ofMinutes(1);

    /// Returns the edit that defers some volumes.
    ///
    /// @param lasting whether the deferral outlasts an interrupted command, whose volumes may be half filled
    public static CatalogEdit begin(Catalog catalog, Collection<String> volumes, boolean lasting) throws IOException {
        Deferral deferral =
                new Deferral(lasting ? 0 : Time.now().plus(GUEST_TIMEOUT).toEpochMilli());
        CatalogEdit edit = new CatalogEdit();
        for (String name : volumes) {
            edit.put(KEYS + catalog.select(name).id(), deferral);
        }
        return edit;
    }

    static boolean applies(Catalog catalog, VolumeRecord volume, long nowMs) {
        return catalog.guestOf(volume.name()).isEmpty()
                && catalog.record(KEYS + volume.id(), Deferral.class)
                        .filter(it -> it.untilMs == 0 || nowMs < it.untilMs)
                        .isPresent();
    }

    /// Returns the keys of the deferrals that have ended.
    static Stream<String> obsoleteKeys(Catalog catalog, long nowMs) {
        return catalog.entries(KEYS).keySet().stream()
                .filter(key -> catalog.volumes().values().stream()
                        .noneMatch(it -> key.equals(KEYS + it.id()) && applies(catalog, it, nowMs)));
    }
}
