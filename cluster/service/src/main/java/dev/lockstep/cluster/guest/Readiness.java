package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Sorted;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/// Which guests a host cannot start: the value of the catalog's key `guest-hosts/HOST`, which `HostSurvey` writes.
///
/// @param libvirt whether the host's libvirt responds
/// @param lacks for each guest that it cannot start, what is missing, such as `the network default`
/// @param rejections for each guest whose dry run fails, libvirt's error
/// @param errors for each of its own guests whose definition or firmware state it cannot store, the cause
/// @param kept its `Libvirt.keptDefinitions`
public record Readiness(
        boolean libvirt,
        Map<String, List<String>> lacks,
        Map<String, String> rejections,
        Map<String, String> errors,
        List<String> kept) {
    public static final String PREFIX = "guest-hosts/";

    public Readiness {
        lacks = Sorted.copyOf(lacks);
        rejections = Sorted.copyOf(Objects.requireNonNullElse(rejections, Map.of()));
        errors = Sorted.copyOf(errors);
        kept = List.copyOf(Objects.requireNonNullElse(kept, List.of()));
    }

    /// Returns a host's last report; empty if it has made none.
    public static Optional<Readiness> of(ClusterView view, String host) {
        return view.catalog().record(PREFIX + host, Readiness.class);
    }
}
