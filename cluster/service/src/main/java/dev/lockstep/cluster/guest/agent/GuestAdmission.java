package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.LiveDisks;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Inspection;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Carries out `guest-add` for a domain of this host's libvirt.
record GuestAdmission(GuestHost host, GuestCatalog catalog, GuestState state) {
    /// Makes a domain a guest, or updates a guest. Returns the warnings.
    ///
    /// @param xml the definition that replaces libvirt's; null to keep that
    /// @param start whether to start a new guest that is not running
    /// @param restartAfterSeconds null to keep the guest's, or for the default
    List<String> add(String name, @Nullable String xml, boolean start, @Nullable Integer restartAfterSeconds)
            throws IOException, InterruptedException {
        Optional<Guest> known = catalog.guest(catalog.current(), name);
        List<String> warnings = new ArrayList<>();
        if (known.isEmpty() || xml != null) {
            store(describe(name), xml, start, restartAfterSeconds);
        } else if (!known.get().host().equals(host.name())) {
            warnings.add("its definition follows libvirt on %s, and not on this host"
                    .formatted(known.get().host()));
        } else {
            requireOwn(known.get(), describe(name));
        }
        catalog.change(
                name,
                (guest, _) -> GuestCatalog.managed(
                        restartAfterSeconds == null
                                ? guest
                                : guest.redefined(guest.definition().withRestartAfter(restartAfterSeconds))));
        state.sync(name);
        Guest guest = catalog.require(catalog.store().view(), name);
        warnings.addAll(state.parse(guest.definition().xml()).deviceWarnings());
        return warnings;
    }

    /// Rejects an import before it has copied anything, and returns the domain's UUID.
    String checkImport(String name) throws IOException, InterruptedException {
        ClusterView view = catalog.current();
        if (!LocalState.of(view, name).isAppliedOn(host.name())) {
            try {
                // The import stores libvirt's definition, which would undo a revert that libvirt has not received.
                state.syncDefinition(name);
            } catch (IOException _) {
                // If libvirt rejects the stored definition, the import is the way to replace it.
            }
        }
        DomainXml domain = describe(name);
        Optional<Guest> known = catalog.guest(view, name);
        if (known.isPresent()) {
            requireOwn(known.get(), domain);
        }
        requireUnsaved(host.libvirt().inspect(domain.uuid()));
        return domain.uuid();
    }

    private void requireOwn(Guest guest, DomainXml domain) throws IOException {
        if (!guest.definition().uuid().equals(domain.uuid())) {
            throw new IOException("a guest of that name has another UUID; rename the domain, or remove that guest");
        }
        requireHere(guest);
    }

    private void requireHere(Guest guest) throws IOException {
        if (!guest.host().equals(host.name())) {
            throw new IOException("it belongs to %s; run this command there".formatted(guest.host()));
        }
    }

    private static void requireUnsaved(Inspection seen) throws IOException {
        if (seen.saved()) {
            throw new IOException(
                    "it has memory from `virsh managedsave`, which needs its present disks; start it first");
        }
    }

    private DomainXml describe(String name) throws IOException {
        DomainXml domain;
        try {
            domain = state.parse(host.libvirt().describe(name));
        } catch (IOException e) {
            Optional<Guest> known = catalog.guest(catalog.store().view(), name);
            if (known.isPresent()) {
                requireHere(known.get());
            }
            throw new IOException(
                    "libvirt on %s: %s. Run this command on the host where the domain is defined"
                            .formatted(host.name(), e.getMessage()),
                    e);
        }
        if (!domain.name().equals(name)) {
            throw new IOException("pass its name, " + domain.name());
        }
        return domain;
    }

    private void store(DomainXml defined, @Nullable String xml, boolean start, @Nullable Integer restartAfterSeconds)
            throws IOException, InterruptedException {
        DomainXml domain = xml == null ? defined : state.parse(xml);
        if (!domain.name().equals(defined.name()) || !domain.uuid().equals(defined.uuid())) {
            throw new IOException("the XML has another name or UUID than the domain");
        }
        domain.requireProtected();
        boolean _ = domain.addOutageSettings();
        Inspection seen = host.libvirt().inspect(domain.uuid());
        if (xml != null) {
            requireUnsaved(seen);
        }
        boolean active = host.libvirt().state(domain.uuid()).isActive();
        ClusterView read = catalog.current();
        for (String volume : domain.volumes()) {
            Optional<String> obstacle = GuestCatalog.obstacle(read, volume, domain.name());
            if (obstacle.isPresent()) {
                throw new IOException(obstacle.get());
            }
            // This keeps a domain that runs on another host from being fenced and destroyed.
            if (!active
                    && read.catalog().guestOf(volume).isEmpty()
                    && host.volumes().clients(volume) > 0) {
                throw new IOException(("it is not running on %s, but the volume %s has clients. Disconnect them, or run"
                                + " this command on the host where the domain is running")
                        .formatted(host.name(), volume));
            }
        }
        if (seen.saved()) {
            // This disables libvirt's autostart.
            host.libvirt().define(domain.uuid(), domain.text());
        }
        // A TPM's volume has its state before any other host can start the guest.
        if (domain.tpmVolume()
                .filter(it -> read.catalog().guestOf(it).isEmpty())
                .isPresent()) {
            boolean _ = state.copyFirmware(domain, "");
        }
        // An import has just copied this file, so it counts although the instance may be paused.
        boolean importsNvram = active
                && !seen.live().isEmpty()
                && domain.nvram()
                        .flatMap(DomainDisk::volume)
                        .flatMap(read.catalog()::guestOf)
                        .isEmpty();
        String nvramFile = importsNvram ? LiveDisks.nvramFile(domain, state.parse(seen.live())) : "";
        ClusterView _ = catalog.store().update(view -> {
            Optional<Guest> known = catalog.guest(view, domain.name());
            if (known.isEmpty()) {
                int seconds = Objects.requireNonNullElse(restartAfterSeconds, GuestDefinitions.RESTART_AFTER_DEFAULT);
                LocalState local =
                        LocalState.unobserved(host.name(), seen.saved(), false).withNvramFile(nvramFile);
                return catalog.add(view, Definition.of(domain, seconds), host.name(), start || active, local);
            }
            Definition old = known.get().definition();
            requireOwn(known.get(), domain);
            LocalState local = LocalState.require(view, old.name());
            if (!active && !local.stranded().isEmpty()) {
                throw new IOException(
                        ("its last instance wrote %s to another image than its definition names. Name that"
                                        + " image with `virsh edit` and start it, or give those writes up with `lockstep guest start --discard-local`")
                                .formatted(String.join(", ", local.stranded())));
            }
            return catalog.redefine(
                    view,
                    known.get(),
                    // The instance may still have a volume that the new definition lacks.
                    Definition.of(domain, old.restartAfterSeconds()).withMoreVolumes(active ? old.volumes() : Set.of()),
                    (importsNvram ? local.withNvramFile(nvramFile) : local).redefined());
        });
    }
}
