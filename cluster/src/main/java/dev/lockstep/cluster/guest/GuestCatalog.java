package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.Reachability;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reads and writes the keys `guests/NAME` and `guest-volumes/VOLUME` of the catalog. Thread-safe.
final class GuestCatalog {
    /// The value of `guests/NAME`.
    ///
    /// @param version the catalog's version before it was written, which tells equal records of different times
    ///     apart
    record Entry(long version, Guest guest) {}

    /// Changes a record, or throws to reject the change. It may be called several times, and must not block.
    interface Change {
        Guest apply(Guest guest, ClusterView view) throws IOException;
    }

    private record Parsed(String text, Optional<Entry> entry) {}

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final String GUESTS = "guests/";
    private static final String VOLUMES = "guest-volumes/";

    private final CatalogStore store;
    private final Map<String, Parsed> parsed = new ConcurrentHashMap<>();
    private volatile @Nullable GuestRoster lastRoster;

    GuestCatalog(CatalogStore store) {
        this.store = store;
    }

    CatalogStore store() {
        return store;
    }

    /// Returns the valid records, ordered by name.
    List<Entry> list(ClusterView view) {
        Map<String, String> values = view.catalog().entries(GUESTS);
        parsed.keySet().retainAll(values.keySet());
        return values.entrySet().stream()
                .flatMap(value -> parse(value.getKey(), value.getValue()).stream())
                .toList();
    }

    GuestRoster roster(ClusterView view) {
        GuestRoster known = lastRoster;
        if (known == null || !known.view().equals(view)) {
            known = new GuestRoster(view, list(view).stream().map(Entry::guest).toList());
            lastRoster = known;
        }
        return known;
    }

    Optional<Entry> find(ClusterView view, String name) {
        return view.catalog().get(GUESTS + name).flatMap(text -> parse(GUESTS + name, text));
    }

    Entry require(ClusterView view, String name) throws IOException {
        return find(view, name).orElseThrow(() -> new IOException("there is no such guest; see `lockstep guest list`"));
    }

    private Optional<Entry> parse(String key, String text) {
        Parsed known = parsed.get(key);
        if (known == null || !known.text().equals(text)) {
            Optional<Entry> entry = Optional.empty();
            try {
                entry = Optional.of(RecordJson.parse(text, Entry.class));
            } catch (IOException e) {
                LOG.warn("the catalog's key {} is ignored: {}", Names.quote(key), e.getMessage());
            }
            known = new Parsed(text, entry);
            parsed.put(key, known);
        }
        return known.entry();
    }

    /// Returns a view that has every change that was complete before the call.
    ClusterView current() throws IOException, InterruptedException {
        ClusterView view = store.refresh();
        if (view.fault() != null) {
            throw new IOException(view.fault());
        }
        return view;
    }

    /// Adds a guest on a host, or replaces the definition of a guest that has the same UUID and volumes.
    void add(Definition definition, String host) throws IOException, InterruptedException {
        ClusterView _ = store.update(view -> {
            Optional<Guest> known = find(view, definition.name()).map(Entry::guest);
            if (known.isPresent()) {
                Definition old = known.get().definition();
                if (!old.uuid().equals(definition.uuid())
                        || !old.volumes().equals(definition.volumes())
                        || known.get().request() == Guest.Request.REMOVED) {
                    throw new IOException("a guest of that name has another UUID or other volumes, or is being removed;"
                            + " run `lockstep guest remove` first");
                }
                return write(view, known.get().redefined(definition));
            }
            if (list(view).stream()
                    .anyMatch(it -> it.guest().definition().uuid().equals(definition.uuid()))) {
                throw new IOException("another guest has its UUID; run `lockstep guest remove` for that one");
            }
            CatalogEdit edit = write(view, Guest.added(definition, host));
            for (String volume : definition.volumes()) {
                requireUnused(view, volume);
                edit.put(VOLUMES + volume, definition.name());
            }
            return edit;
        });
    }

    private static void requireUnused(ClusterView view, String volume) throws IOException {
        VolumeRecord record = view.catalog().volumes().get(volume);
        if (record == null) {
            throw new IOException("there is no volume %s; see `lockstep volume list`".formatted(Names.quote(volume)));
        }
        if (record.origin() != null) {
            throw new IOException("the volume %s is still being created; wait until it is complete".formatted(volume));
        }
        Optional<String> user = view.catalog().guestOf(volume);
        if (user.isPresent()) {
            throw new IOException("the guest %s uses the volume %s; give each guest its own volumes"
                    .formatted(Names.quote(user.get()), volume));
        }
    }

    /// Changes the newest record of a guest.
    void change(String name, Change change) throws IOException, InterruptedException {
        ClusterView _ = store.update(view ->
                write(view, change.apply(require(view, name).guest(), view)));
    }

    /// Replaces a record, unless it has changed since it was read. Returns whether it was replaced.
    boolean replace(Entry read, Guest next) throws IOException, InterruptedException {
        return replace(read, next, _ -> true);
    }

    /// Replaces a record, unless it has changed or the newest view fails a condition. Returns whether it did.
    boolean replace(Entry read, Guest next, Predicate<ClusterView> condition) throws IOException, InterruptedException {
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
            edit.delete(GUESTS + guest.name()).delete(GuestPolicy.PREFIX + guest.name());
            guest.definition().volumes().forEach(volume -> edit.delete(VOLUMES + volume));
        } else {
            edit.put(GUESTS + guest.name(), new Entry(view.catalog().version(), guest));
        }
        return edit;
    }

    /// Whether a host is the primary of a volume that it writes to. That guest runs even if the host is isolated, and
    /// could not start elsewhere.
    private static boolean servesOwnGuest(ClusterView view, String host) {
        return view.memberships().values().stream()
                .anyMatch(it -> it.primary().equals(host) && it.writers().contains(host));
    }

    static GuestRules.Hosts hosts(ClusterView view, String self) {
        Reachability links = new Reachability(view);
        return new GuestRules.Hosts(
                self,
                names(
                        view,
                        host -> host.mode() != HostRecord.Mode.REMOVED
                                && view.online().containsKey(host.name())
                                && (!links.isIsolated(host.name()) || servesOwnGuest(view, host.name()))),
                names(view, host -> host.mode() != HostRecord.Mode.ACTIVE));
    }

    /// Returns the hosts that satisfy a condition.
    static Set<String> names(ClusterView view, Predicate<HostRecord> condition) {
        return view.catalog().hosts().values().stream()
                .filter(condition)
                .map(HostRecord::name)
                .collect(Collectors.toSet());
    }
}
