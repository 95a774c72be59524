package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.Passthrough;
import dev.lockstep.cluster.guest.Readiness;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainNeeds;
import dev.lockstep.cluster.guest.libvirt.DryRuns;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.MemoryNeed;
import dev.lockstep.cluster.guest.libvirt.UnmetNeeds;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/// Examines which guests this host can start, and publishes its [Readiness]. One thread at a time uses it.
public final class HostSurvey {
    private final GuestHost host;
    private final GuestCatalog catalog;
    private final DryRuns dryRuns;
    private final Map<Definition, Set<String>> needs = new HashMap<>();

    HostSurvey(GuestHost host, GuestCatalog catalog) {
        this.host = host;
        this.catalog = catalog;
        dryRuns = new DryRuns(host.libvirt());
    }

    /// Returns the parts of the catalog whose change makes a new survey of a guest necessary.
    static List<Object> inputs(ClusterView view, Guest guest) {
        return List.of(
                guest.definition(),
                guest.host(),
                guest.deposed(),
                GuestPolicy.of(view, guest.name()).hosts(),
                view.catalog().get(Passthrough.PREFIX + guest.name()));
    }

    /// Examines this host, and stores the result if it has changed.
    ///
    /// @param errors the value of [Readiness#errors]
    void publish(List<Guest> guests, Map<String, String> errors) throws IOException, InterruptedException {
        Readiness report = examine(guests, errors);
        if (!Readiness.of(catalog.store().view(), host.name()).equals(Optional.of(report))) {
            ClusterView _ = catalog.store().update(_ -> new CatalogEdit().put(Readiness.PREFIX + host.name(), report));
        }
    }

    private Readiness examine(List<Guest> guests, Map<String, String> errors) throws IOException, InterruptedException {
        Set<String> wanted = updateNeeds(guests.stream().map(Guest::definition).toList());
        List<String> kept = host.libvirt().keptDefinitions();
        Map<String, String> missing;
        try {
            missing = UnmetNeeds.find(host.libvirt(), wanted);
        } catch (IOException _) {
            // A host without libvirt is normal. One whose libvirt returns may have another version.
            Map<String, String> none = dryRuns.update(List.of());
            return new Readiness(false, Map.of(), none, errors, kept);
        }
        Libvirt.Memory memory = host.libvirt().memory();
        Map<String, List<String>> lacks = new TreeMap<>();
        List<Definition> allowed = new ArrayList<>();
        for (Guest guest : guests) {
            if (guest.host().equals(host.name())) {
                Passthrough.store(catalog, guest, host.libvirt());
            }
            if (GuestPolicy.of(catalog.store().view(), guest.name()).allows(host.name())) {
                allowed.add(guest.definition());
                lacks.put(guest.name(), lacks(guest, missing, memory));
            }
        }
        lacks.values().removeIf(List::isEmpty);
        return new Readiness(true, lacks, dryRuns.update(allowed), errors, kept);
    }

    /// Returns the needs of all definitions.
    private Set<String> updateNeeds(List<Definition> definitions) throws IOException {
        needs.keySet().retainAll(new HashSet<>(definitions));
        for (Definition definition : definitions) {
            if (!needs.containsKey(definition)) {
                needs.put(definition, DomainNeeds.of(definition.xml(), host.socket()));
            }
        }
        Set<String> all = new TreeSet<>();
        needs.values().forEach(all::addAll);
        return all;
    }

    /// Names a need that is not met, such as `the interface br0 of the network lan`.
    private static String describe(String need, String cause) {
        return cause.equals(need) ? "the " + need : "the %s of the %s".formatted(cause, need);
    }

    private List<String> lacks(Guest guest, Map<String, String> missing, Libvirt.Memory memory) throws IOException {
        boolean here = guest.writers().contains(host.name());
        List<String> lacks = new ArrayList<>();
        needs.getOrDefault(guest.definition(), Set.of()).stream()
                .filter(it -> missing.containsKey(it) && !(here && it.startsWith(DomainNeeds.PORT)))
                .forEach(it -> lacks.add(describe(it, missing.getOrDefault(it, it))));
        lacks.addAll(Passthrough.lacks(catalog.store().view(), guest, host.libvirt()));
        if (!here) {
            lacks.addAll(MemoryNeed.of(guest.definition()).lacks(memory));
        }
        return lacks;
    }
}
