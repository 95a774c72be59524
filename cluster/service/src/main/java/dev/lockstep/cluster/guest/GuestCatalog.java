package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCatalog.Entry;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.cluster.volume.VolumeClaim;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Reads and writes the keys `guests/NAME`, `guest-state/NAME` and `guest-volumes/VOLUME`. Thread-safe.
public final class GuestCatalog {
    /// The value of `guests/NAME`.
    ///
    /// @param version the catalog's version before it was written, which tells equal records of different times
    ///     apart
    public record Entry(long version, Guest guest) {}

    /// Changes a record, or throws to reject the change. It may be called several times, and must not block.
    public interface Change {
        Guest apply(Guest guest, ClusterView view) throws IOException;
    }

    public static final String GUESTS = "guests/";
    private static final String VOLUMES = Catalog.GUEST_VOLUMES;

    private final CatalogStore store;
    private volatile @Nullable GuestRoster lastRoster;

    public GuestCatalog(CatalogStore store) {
        this.store = store;
    }

    public CatalogStore store() {
        return store;
    }

    /// Returns the valid records, ordered by name.
    public List<Entry> list(ClusterView view) {
        return List.copyOf(view.catalog().records(GUESTS, Entry.class).values());
    }

    public List<Guest> guests(ClusterView view) {
        return list(view).stream().map(Entry::guest).toList();
    }

    public GuestRoster roster(ClusterView view) {
        GuestRoster known = lastRoster;
        if (known == null || !known.view().equals(view)) {
            known = new GuestRoster(view, guests(view));
            lastRoster = known;
        }
        return known;
    }

    public Optional<Entry> find(ClusterView view, String name) {
        return view.catalog().record(GUESTS + name, Entry.class);
    }

    public Optional<Guest> guest(ClusterView view, String name) {
        return find(view, name).map(Entry::guest);
    }

    public Guest require(ClusterView view, String name) throws IOException {
        return guest(view, name)
                .orElseThrow(() -> new IOException("there is no such guest; see `lockstep guest list`"));
    }

    /// Returns a guest, unless it is being removed.
    public static Guest managed(Guest guest) throws IOException {
        if (guest.request() == Guest.Request.REMOVED) {
            throw new IOException("it is being removed; add it again when `lockstep guest list` no longer shows it");
        }
        return guest;
    }

    /// Returns a view that has every change that was complete before the call.
    public ClusterView current() throws IOException, InterruptedException {
        ClusterView view = store.refresh();
        if (view.fault() != null) {
            throw new IOException(view.fault());
        }
        return view;
    }

    /// Returns the edit that adds a guest, whose name must be free.
    ///
    /// @param start whether the guest should run
    public CatalogEdit add(ClusterView view, Definition definition, String host, boolean start, LocalState state)
            throws IOException {
        if (guests(view).stream().anyMatch(it -> it.definition().uuid().equals(definition.uuid()))) {
            throw new IOException("another guest has its UUID; run `lockstep guest remove` for that one");
        }
        Guest guest = Guest.added(definition, host);
        return claim(write(view, start ? guest : guest.stopped()), view, definition, state);
    }

    /// Returns the edit that changes a guest's definition and local state; an empty one if both are unchanged. The
    /// volumes that it no longer has are [#released].
    public CatalogEdit redefine(ClusterView view, Guest guest, Definition definition, LocalState state)
            throws IOException {
        CatalogEdit edit = definition.equals(managed(guest).definition())
                ? new CatalogEdit()
                : write(view, guest.redefined(definition));
        return claim(edit, view, definition, state);
    }

    private static CatalogEdit claim(CatalogEdit edit, ClusterView view, Definition definition, LocalState state)
            throws IOException {
        for (String volume : definition.volumes()) {
            Optional<String> obstacle = obstacle(view, volume, definition.name());
            if (obstacle.isPresent()) {
                throw new IOException(obstacle.get());
            }
            if (view.catalog().guestOf(volume).isEmpty()) {
                edit.put(VOLUMES + volume, definition.name());
            }
        }
        return put(edit, view, definition.name(), state);
    }

    /// Returns why a guest cannot have a volume; empty if it can.
    public static Optional<String> obstacle(ClusterView view, String volume, String guest) {
        VolumeRecord record = view.catalog().volumes().get(volume);
        if (record == null) {
            return Optional.of("there is no volume %s; see `lockstep volume list`".formatted(Names.quote(volume)));
        }
        if (record.isReadOnly()) {
            return Optional.of("the volume %s is read-only; add <readonly/> to its disk".formatted(volume));
        }
        if (record.origin() != null) {
            return Optional.of("the volume %s is still being created; wait until it is complete".formatted(volume));
        }
        return view.catalog()
                .guestOf(volume)
                .filter(user -> !user.equals(guest))
                .map(user -> "the guest %s uses the volume %s; give each guest its own volumes"
                        .formatted(Names.quote(user), volume))
                .or(() -> VolumeClaim.of(view.catalog(), volume).flatMap(it -> it.obstacleToGuest(view.catalog())));
    }

    /// Returns the volumes that have left their guest but are still fenced, and that no old instance can write to.
    public List<String> released(ClusterView view) {
        return view.catalog().entries(VOLUMES).entrySet().stream()
                .filter(entry -> guest(view, entry.getValue())
                        .map(it -> !it.definition()
                                        .volumes()
                                        .contains(entry.getKey().substring(VOLUMES.length()))
                                && GuestStatus.deposed(it, view).isEmpty())
                        .orElseGet(() ->
                                view.catalog().get(GUESTS + entry.getValue()).isEmpty()))
                .map(entry -> entry.getKey().substring(VOLUMES.length()))
                .toList();
    }

    /// Ends a guest's claim on a volume, if it is still [#released].
    public void free(String volume) throws IOException, InterruptedException {
        ClusterView _ = store.update(view ->
                released(view).contains(volume) ? new CatalogEdit().delete(VOLUMES + volume) : new CatalogEdit());
    }

    /// Adds a guest's local state to an edit, unless it is unchanged.
    public static CatalogEdit put(CatalogEdit edit, ClusterView view, String name, LocalState state) {
        return LocalState.find(view, name).equals(Optional.of(state))
                ? edit
                : edit.put(LocalState.PREFIX + name, state);
    }

    /// Changes the newest record of a guest.
    public void change(String name, Change change) throws IOException, InterruptedException {
        ClusterView _ = store.update(view -> write(view, change.apply(require(view, name), view)));
    }

    /// Replaces a record, unless it has changed since it was read. Returns whether it was replaced.
    public boolean replace(Entry read, Guest next) throws IOException, InterruptedException {
        return replace(read, next, _ -> true);
    }

    /// Replaces a record, unless it has changed or the newest view fails a condition. Returns whether it did.
    public boolean replace(Entry read, Guest next, Predicate<ClusterView> condition)
            throws IOException, InterruptedException {
        AtomicBoolean replaced = new AtomicBoolean();
        if (!next.equals(read.guest())) {
            ClusterView _ = store.update(view -> {
                replaced.set(find(view, next.name()).equals(Optional.of(read)) && condition.test(view));
                return replaced.get() ? write(view, next) : new CatalogEdit();
            });
        }
        return replaced.get();
    }

    private static CatalogEdit write(ClusterView view, Guest guest) {
        CatalogEdit edit = new CatalogEdit();
        if (guest.request() == Guest.Request.REMOVED && guest.isFenced()) {
            deleteRecords(edit, guest.name());
            guest.definition().volumes().forEach(volume -> edit.delete(VOLUMES + volume));
        } else {
            edit.put(GUESTS + guest.name(), new Entry(view.catalog().version(), guest));
        }
        return edit;
    }

    /// Adds the deletion of a guest's keys to an edit. The volumes whose claims remain are then [#released].
    static void deleteRecords(CatalogEdit edit, String name) {
        edit.delete(GUESTS + name)
                .delete(GuestPolicy.PREFIX + name)
                .delete(LocalState.PREFIX + name)
                .delete(Passthrough.PREFIX + name);
    }

    /// Whether a host is the primary of a volume that it writes to. That guest runs even if the host is isolated, and
    /// could not start elsewhere.
    private static boolean servesOwnGuest(ClusterView view, String host) {
        return view.memberships().values().stream()
                .anyMatch(it -> it.primary().equals(host) && it.writers().contains(host));
    }

    public static GuestRules.Hosts hosts(ClusterView view, String self) {
        Reachability links = new Reachability(view);
        return new GuestRules.Hosts(
                self,
                names(
                        view,
                        host -> host.mode() != HostRecord.Mode.REMOVED
                                && view.isOnline(host.name())
                                && (!links.isIsolated(host.name()) || servesOwnGuest(view, host.name()))),
                names(view, host -> host.mode() != HostRecord.Mode.ACTIVE));
    }

    /// Returns the hosts that satisfy a condition.
    private static Set<String> names(ClusterView view, Predicate<HostRecord> condition) {
        return view.catalog().hosts().values().stream()
                .filter(condition)
                .map(HostRecord::name)
                .collect(Collectors.toSet());
    }

    /// Returns the failure of a command that names an unknown guest.
    public static IOException absent(String name) {
        return new IOException("there is no guest %s; see `lockstep guest list`".formatted(Names.quote(name)));
    }
}
