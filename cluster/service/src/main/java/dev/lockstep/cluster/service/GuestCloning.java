package dev.lockstep.cluster.service;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCalls.CloneGuest;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.schedule.Deferral;
import dev.lockstep.cluster.snapshot.clone.CloneCommands;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeCreation;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;

/// The command that creates a guest, and clones of all its volumes, from a snapshot.
record GuestCloning(LocalHost host, VolumeCreation creation, CloneCommands clones, GuestService guestService) {
    Command<?> command() {
        return GuestCalls.CLONE.perform(it -> host.attempt("create the guest", it.name(), () -> cloneGuest(it)));
    }

    private void cloneGuest(CloneGuest request) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        GuestSnapshot group = GuestSnapshot.require(view.catalog(), SnapshotName.parse(request.from()));
        Definition original = group.guest();
        GuestDefinitions guests = guestService.stored();
        if (guests.read(view, request.name()).isPresent()) {
            throw new IOException("a guest of that name exists; choose another name");
        }
        Map<String, String> names = original.volumesOfCopy(request.name());
        if (request.name().equals(original.name())) {
            throw new IOException("a clone needs another name than the original");
        }
        String xml = GuestDefinitions.copy(original.xml(), guests.socket(), request.name(), names, true);
        Map<String, String> ids = new LinkedHashMap<>();
        boolean added = false;
        try {
            for (Snapshot source : group.volumes()) {
                String name = Objects.requireNonNull(names.get(source.volume()));
                try {
                    ids.put(name, clones.begin(name, source, null, null, null));
                } catch (IOException e) {
                    throw new IOException("its volume %s: %s".formatted(Names.quote(name), e.getMessage()), e);
                }
            }
            ClusterView _ = host.store().update(latest -> Deferral.begin(latest.catalog(), ids.keySet(), false));
            for (Map.Entry<String, String> volume : ids.entrySet()) {
                creation.end(volume.getKey(), volume.getValue());
            }
            guests.add(xml, false, original.restartAfterSeconds());
            added = true;
        } finally {
            if (!added) {
                ids.values().forEach(creation::abandon);
                ClusterView _ = host.store().update(latest -> deleteUnused(latest, ids));
            }
        }
    }

    /// A guest that was added although its command has failed keeps its volumes.
    private static CatalogEdit deleteUnused(ClusterView view, Map<String, String> ids) {
        CatalogEdit edit = new CatalogEdit();
        view.catalog().volumes().values().stream()
                .filter(it -> it.id().equals(ids.get(it.name()))
                        && view.catalog().guestOf(it.name()).isEmpty())
                .forEach(it -> edit.delete(view.catalog(), it));
        return edit;
    }
}
