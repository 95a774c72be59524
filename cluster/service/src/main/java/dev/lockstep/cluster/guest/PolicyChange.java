package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestCalls.Change;
import java.io.IOException;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Checks and applies the change of a [GuestPolicy] that `guest-set` requests.
public final class PolicyChange {
    private static final int ORDER_MAX = 9999;
    private static final int DELAY_MAX = 3600;

    /// Keeps the old and the new rivals within one transaction.
    private static final int RIVALS_MAX = 32;

    private PolicyChange() {}

    public static CatalogEdit edit(GuestRoster roster, Change change) throws IOException {
        String name = change.name();
        GuestPolicy before = roster.policy(name);
        GuestPolicy next = new GuestPolicy(
                bounded("--start-order", change.startOrder(), ORDER_MAX, before.startOrder()),
                bounded("--start-delay", change.startDelay(), DELAY_MAX, before.startDelaySeconds()),
                Objects.requireNonNullElse(change.apartFrom(), before.apartFrom()),
                Objects.requireNonNullElse(change.hosts(), before.hosts()));
        for (String guest :
                Stream.concat(Stream.of(name), next.apartFrom().stream()).toList()) {
            if (!roster.contains(guest)) {
                throw GuestCatalog.absent(guest);
            }
        }
        if (next.apartFrom().contains(name)) {
            throw new IOException("--apart-from names the guest itself");
        }
        if (change.hosts() != null && !next.hosts().isEmpty()) {
            checkHosts(roster.view(), name, next.hosts());
        }
        if (next.startOrder() == 0) {
            if (change.startDelay() != null && change.startDelay() > 0) {
                throw new IOException("no guest starts after it, so --start-delay needs --start-order");
            }
            next = new GuestPolicy(0, 0, next.apartFrom(), next.hosts());
        }
        CatalogEdit edit = new CatalogEdit();
        put(edit, name, next);
        for (String other : Stream.concat(before.apartFrom().stream(), next.apartFrom().stream())
                .toList()) {
            GuestPolicy policy = roster.policy(other);
            Set<String> rivals = new HashSet<>(policy.apartFrom());
            boolean _ = next.apartFrom().contains(other) ? rivals.add(name) : rivals.remove(name);
            put(edit, other, policy.withApartFrom(List.copyOf(rivals)));
        }
        return edit;
    }

    private static void checkHosts(ClusterView view, String guest, List<String> hosts) throws IOException {
        for (String host : hosts) {
            if (view.catalog().presentNames(host::equals).isEmpty()) {
                throw new IOException(
                        "there is no host %s; see `lockstep cluster status`".formatted(Names.quote(host)));
            }
            if (view.catalog().isWitness(host)) {
                throw new IOException("%s is a witness, which runs no guests; omit it from --hosts".formatted(host));
            }
        }
        LocalState state = LocalState.of(view, guest);
        if (state.pinsGuest() && !hosts.contains(state.host())) {
            throw new IOException("it has local disks or saved memory on %s, so --hosts must include that host"
                    .formatted(state.host()));
        }
    }

    private static void put(CatalogEdit edit, String name, GuestPolicy policy) throws IOException {
        if (policy.apartFrom().size() > RIVALS_MAX) {
            throw new IOException("%s can be kept apart from at most %d guests".formatted(name, RIVALS_MAX));
        }
        edit.put(GuestPolicy.PREFIX + name, policy);
    }

    private static int bounded(String option, @Nullable Long value, int max, int otherwise) throws IOException {
        if (value != null && (value < 0 || value > max)) {
            throw new IOException("%s must be 0 to %d".formatted(option, max));
        }
        return value == null ? otherwise : value.intValue();
    }
}
