package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.ClusterView;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// What `guest set` stores for a guest, under the catalog's key `guest-policies/NAME`.
///
/// @param startOrder guests start in ascending order and shut down in reverse; 0 starts after all others
/// @param startDelaySeconds how long the guest runs before later guests start
/// @param apartFrom the guests that should run on other hosts, sorted. Each of them names this guest too
/// @param hosts the only hosts on which it may run, sorted; empty for all. A removed host stays in the list
public record GuestPolicy(int startOrder, int startDelaySeconds, List<String> apartFrom, List<String> hosts) {
    public static final String PREFIX = "guest-policies/";
    public static final GuestPolicy DEFAULT = new GuestPolicy(0, 0, List.of(), List.of());

    public GuestPolicy {
        apartFrom = sorted(apartFrom);
        hosts = sorted(hosts);
    }

    private static List<String> sorted(@Nullable List<String> names) {
        return names == null ? List.of() : names.stream().distinct().sorted().toList();
    }

    /// Returns a guest's stored policy. An invalid value counts as the default, and `guest set` replaces it.
    public static GuestPolicy of(ClusterView view, String guest) {
        return view.catalog().record(PREFIX + guest, GuestPolicy.class).orElse(DEFAULT);
    }

    GuestPolicy withApartFrom(List<String> guests) {
        return new GuestPolicy(startOrder, startDelaySeconds, guests, hosts);
    }

    public boolean allows(String host) {
        return hosts.isEmpty() || hosts.contains(host);
    }

    /// Returns the position in the start order.
    int rank() {
        return startOrder == 0 ? Integer.MAX_VALUE : startOrder;
    }
}
