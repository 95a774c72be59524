package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainXml;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// Reads, adds and replaces the stored definitions of guests, without libvirt. Thread-safe.
///
/// A guest's volumes hold its disks and its firmware state, so they and its XML are the whole guest. The message of
/// an exception does not name the guest.
///
/// @param self the name of this host
/// @param socket the NBD socket of the cluster
public record GuestDefinitions(GuestCatalog catalog, String self, Path socket) {
    /// How many seconds a new guest's host may be offline before the guest is restarted elsewhere.
    public static final int RESTART_AFTER_DEFAULT = 30;

    /// A stored definition.
    ///
    /// @param volumes all volumes that hold the guest's state, ordered by name
    /// @param localDisks the writable disks outside the cluster, such as `vdb`, whose data the volumes lack
    /// @param stopped whether it is off, and no start is requested
    public record Stored(
            String name,
            String uuid,
            String xml,
            List<String> volumes,
            List<String> localDisks,
            String host,
            boolean stopped,
            int restartAfterSeconds) {}

    /// Returns a guest's definition; empty if there is no such guest. It does not block.
    public Optional<Stored> read(ClusterView view, String name) {
        return catalog.guest(view, name)
                .map(guest -> new Stored(
                        name,
                        guest.definition().uuid(),
                        guest.definition().xml(),
                        List.copyOf(guest.definition().volumes()),
                        LocalState.of(view, name).disks(),
                        guest.host(),
                        guest.phase() == Phase.OFF,
                        guest.definition().restartAfterSeconds()));
    }

    /// Returns the hosts on which an old instance of a guest may still run. It does not block.
    public List<String> deposed(ClusterView view, String name) throws IOException {
        return GuestStatus.deposed(catalog.require(view, name), view);
    }

    /// Adds the deletion of a guest's records to an edit, after which its hosts undefine the domain.
    public void delete(ClusterView view, String name, CatalogEdit edit) throws IOException {
        Guest guest = catalog.require(view, name);
        GuestCatalog.deleteRecords(edit, name);
        DeletedGuest.of(guest).addTo(edit, view);
    }

    /// Rejects a guest whose volumes lack some of its data.
    public void requireNoLocalDisks(ClusterView view, String name) throws IOException {
        List<String> disks = read(view, name).map(Stored::localDisks).orElse(List.of());
        if (!disks.isEmpty()) {
            throw new IOException("the guest writes to %s outside the cluster; run `lockstep guest import` on its host"
                    .formatted(String.join(", ", disks)));
        }
    }

    /// Returns the XML of a copy of a guest. It does not block.
    ///
    /// @param socket the NBD socket that the XML names
    /// @param volumes the new name of each volume; other volumes keep their names
    /// @param newIdentity whether the copy gets a new UUID and new MAC addresses
    public static String copy(String xml, Path socket, String name, Map<String, String> volumes, boolean newIdentity)
            throws IOException {
        DomainXml domain = DomainXml.parse(xml, socket);
        domain.rename(name, volumes, newIdentity);
        return DomainXml.parse(domain.text(), socket).text();
    }

    /// Adds a guest whose volumes exist. It returns once the request is stored. The guest's host is this one, unless
    /// only others run guests.
    ///
    /// @param start false to leave it stopped
    /// @throws IOException if its name, its UUID or one of its volumes is in use
    public void add(String xml, boolean start, int restartAfterSeconds) throws IOException, InterruptedException {
        DomainXml domain = DomainXml.parse(xml, socket);
        domain.requireProtected();
        ClusterView _ = catalog.store().update(view -> {
            if (catalog.find(view, domain.name()).isPresent()) {
                throw new IOException("a guest of that name exists; choose another name, or remove that guest");
            }
            String host = view.catalog().presentNames(view::isOnline).stream()
                    .min(Comparator.<String, Boolean>comparing(it -> !GuestHandover.runsGuests(view, it))
                            .thenComparing(it -> !it.equals(self)))
                    .orElse(self);
            return catalog.add(view, Definition.of(domain, restartAfterSeconds), host, start, LocalState.NONE);
        });
    }

    /// Replaces the definition of a stopped guest, whose next start then takes all state from its volumes. A memory
    /// image from `virsh managedsave` is discarded, and the generation ID changes. Call it before the volumes are
    /// reverted.
    ///
    /// @throws IOException if the guest is not stopped, or the XML has another name or UUID
    public void replace(String name, String xml) throws IOException, InterruptedException {
        DomainXml domain = DomainXml.parse(xml, socket);
        domain.requireProtected();
        ClusterView _ = catalog.store().update(view -> {
            Guest guest = catalog.require(view, name);
            if (guest.phase() != Phase.OFF) {
                throw new IOException("it is not stopped; run `lockstep guest stop` first");
            }
            return replace(view, guest, domain, LocalState.NONE);
        });
    }

    /// Gives up a guest's saved memory and its writable disks outside the cluster. No file is deleted.
    public void discardLocalState(String name) throws IOException, InterruptedException {
        ClusterView _ = catalog.store().update(view -> {
            Guest guest = catalog.require(view, name);
            LocalState state = LocalState.of(view, name);
            if (!state.pinsGuest()) {
                return new CatalogEdit();
            }
            if (guest.phase() != Phase.OFF && guest.phase() != Phase.STARTING && view.isOnline(guest.host())) {
                throw new IOException("it is running. To keep its local disks, run `lockstep guest import` on %s"
                        .formatted(guest.host()));
            }
            DomainXml domain = DomainXml.parse(guest.definition().xml(), socket);
            domain.dropLocalDisks();
            domain.requireProtected();
            return replace(view, guest, domain, state.redefined());
        });
    }

    private CatalogEdit replace(ClusterView view, Guest guest, DomainXml domain, LocalState state) throws IOException {
        Definition old = guest.definition();
        if (!domain.name().equals(old.name()) || !domain.uuid().equals(old.uuid())) {
            throw new IOException("the new definition has another name or UUID; remove the guest, and add it again");
        }
        return catalog.redefine(
                view, guest, Definition.of(domain, old.restartAfterSeconds()).withNewGeneration(), state);
    }
}
