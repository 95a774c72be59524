package dev.lockstep.cluster.catalog;

import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.scrub.ScrubSettings;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// An immutable snapshot of the cluster's intent: its settings, hosts and volumes, and the keys of other packages.
public final class Catalog {
    /// The key of the [ScrubSettings]. Hosts without scrubbing preserve it.
    public static final String SCRUB = "scrub";

    private static final ScrubSettings WEEKLY =
            new ScrubSettings(Duration.ofDays(7).toSeconds(), ScrubSettings.MONTHLY.bytesPerSecond());

    /// The catalog of an etcd without a cluster.
    public static final Catalog EMPTY = new Catalog();

    /// Every transaction rewrites this key, and is guarded by its previous value. It has the version and a nonce,
    /// followed by the nonces of the preceding versions.
    static final String HEAD = "head";

    static final String FORMAT = "format";
    static final String SETTINGS = "settings";
    static final String HOSTS = "hosts/";
    public static final String VOLUMES = "volumes/";
    static final String TOMBSTONES = "deleted/";

    public static final String KEY_ROTATION = "key-rotation";

    /// The guest that writes to each volume.
    public static final String GUEST_VOLUMES = "guest-volumes/";

    /// The guests that are being reverted to a snapshot, and must not start.
    public static final String GUEST_REVERTS = "guest-reverts/";
    /// The types of the keys that have defaults, and whose invalid values count as [#faults].
    private static final Map<String, Class<? extends Record>> CHECKED = Map.of(
            SCRUB,
            ScrubSettings.class,
            RebuildSettings.KEY,
            RebuildSettings.class,
            RebalanceSettings.KEY,
            RebalanceSettings.class);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");
    private static final int NONCES_MAX = 100;
    private static final int NONCE_DIGITS = 8;
    private static final Pattern FORMAT_VALUE = Pattern.compile("[0-9]{1,9}");
    private static final Pattern HEAD_VALUE = Pattern.compile("([0-9]{1,18}) .*");

    private final SortedMap<String, String> entries = new TreeMap<>();
    private final SortedMap<String, HostRecord> hosts = new TreeMap<>();
    private final SortedMap<String, VolumeRecord> volumes = new TreeMap<>();
    private final SortedMap<String, VolumeRecord> tombstones = new TreeMap<>();
    private final SortedMap<String, String> faults = new TreeMap<>();

    /// The values that [#record] has parsed, by key; empty for an invalid one.
    private final Map<String, Optional<? extends Record>> parsed = new ConcurrentHashMap<>();

    private @Nullable ClusterSettings settings;
    private long version;
    private List<String> nonces = List.of();

    private Catalog() {}

    /// Returns the catalog with these keys, as `entries` returned them.
    public static Catalog of(Map<String, String> entries) {
        CatalogEdit edit = new CatalogEdit();
        entries.forEach(edit::put);
        return EMPTY.with(edit);
    }

    /// Returns the settings of the scrubs, or the defaults if the catalog has no valid ones.
    public ScrubSettings scrubSettings() {
        return record(SCRUB, ScrubSettings.class).orElse(WEEKLY);
    }

    /// Returns the catalog after an edit. It parses only the keys that change.
    public Catalog with(CatalogEdit edit) {
        if (edit.changes().isEmpty()) {
            return this;
        }
        Catalog next = new Catalog();
        next.entries.putAll(entries);
        next.hosts.putAll(hosts);
        next.volumes.putAll(volumes);
        next.tombstones.putAll(tombstones);
        next.faults.putAll(faults);
        next.parsed.putAll(parsed);
        next.settings = settings;
        edit.changes().forEach(next::set);
        next.version = next.settings == null ? 0 : versionOf(next.head());
        List<String> words = List.of(next.head().split(" ", -1));
        next.nonces = words.subList(1, words.size());
        return next;
    }

    private void set(String key, Optional<String> value) {
        value.ifPresentOrElse(text -> entries.put(key, text), () -> entries.remove(key));
        faults.remove(key);
        parsed.remove(key);
        try {
            if (key.equals(SETTINGS)) {
                settings = value.isEmpty() ? null : RecordJson.parse(value.get(), ClusterSettings.class);
            }
            Class<? extends Record> checked =
                    key.startsWith(VolumeSettings.PREFIX) ? VolumeSettings.class : CHECKED.get(key);
            if (checked != null && value.isPresent()) {
                Record _ = RecordJson.parse(value.get(), checked);
            }
            index(hosts, HOSTS, key, HostRecord.class, HostRecord::name);
            index(volumes, VOLUMES, key, VolumeRecord.class, VolumeRecord::name);
            index(tombstones, TOMBSTONES, key, VolumeRecord.class, VolumeRecord::id);
        } catch (IOException e) {
            faults.put(key, String.valueOf(e.getMessage()));
        }
    }

    /// Updates the records of one kind. An invalid value leaves the previous record in place.
    private <T extends Record> void index(
            Map<String, T> records, String prefix, String key, Class<T> type, Function<T, String> nameOf)
            throws IOException {
        if (!key.startsWith(prefix)) {
            return;
        }
        String name = key.substring(prefix.length());
        String value = entries.get(key);
        if (value == null) {
            records.remove(name);
            return;
        }
        T parsed = RecordJson.parse(value, type);
        if (!nameOf.apply(parsed).equals(name)) {
            throw new IOException("it has the value of another key");
        }
        records.put(name, parsed);
    }

    /// Returns a number that increases with each transaction; 0 if there is no cluster.
    public long version() {
        return version;
    }

    /// Returns the format that a host must support to use this catalog. An invalid value counts as absent.
    public int format() {
        return get(FORMAT)
                .map(String::strip)
                .filter(FORMAT_VALUE.asMatchPredicate())
                .map(Integer::parseInt)
                .orElse(HostVersion.FIRST.format());
    }

    /// Returns why this release must not use this catalog; empty if it may.
    Optional<String> formatFault() {
        return format() <= HostVersion.CURRENT.format()
                ? Optional.empty()
                : Optional.of(
                        "the cluster's catalog has format %d, but Lockstep %s supports only formats up to %d; upgrade Lockstep on this host"
                                .formatted(format(), HostVersion.CURRENT.release(), HostVersion.CURRENT.format()));
    }

    /// Rejects a catalog whose format is newer than this release.
    void requireFormat() throws IOException {
        Optional<String> fault = formatFault();
        if (fault.isPresent()) {
            throw new IOException(fault.get());
        }
    }

    /// Returns the value of [#HEAD]; empty if there is none.
    String head() {
        return entries.getOrDefault(HEAD, "");
    }

    /// Returns a new head for a transaction that turns this catalog into another version.
    String nextHead(long next) {
        Stream<String> earlier = next == version + 1 ? nonces.stream() : Stream.empty();
        return Stream.concat(Stream.of(Names.randomId().substring(0, NONCE_DIGITS)), earlier)
                .limit(NONCES_MAX)
                .collect(Collectors.joining(" ", next + " ", ""));
    }

    /// Whether two catalogs are the result of the same transaction.
    public boolean hasHeadOf(Catalog other) {
        return head().equals(other.head());
    }

    /// Whether this catalog is another one, or results from it by changes. That does not hold for an older catalog,
    /// even after up to 100 changes have taken it past the other's version.
    public boolean follows(Catalog other) {
        if (other.version() == 0 || equals(other)) {
            return true;
        }
        long ahead = version() - other.version();
        return other.mayPrecede(this)
                && ahead >= 0
                && (ahead >= nonces.size() || other.nonces.indexOf(nonces.get((int) ahead)) == 0);
    }

    /// Returns this catalog with what it lacks of another that it does not follow. It keeps its version.
    public Catalog merge(Catalog other) {
        if (follows(other)) {
            return this;
        }
        CatalogEdit edit = new CatalogEdit();
        other.entries.forEach((key, value) -> {
            if (!entries.containsKey(key) && !key.startsWith(VOLUMES) && !key.startsWith(TOMBSTONES)) {
                edit.put(key, value);
            }
        });
        if (other.format() > format()) {
            // The other's volumes may need it.
            edit.put(FORMAT, Integer.toString(other.format()));
        }
        other.volumes.values().stream().filter(it -> it.origin() == null).forEach(it -> merge(it, edit));
        return with(edit.over(this));
    }

    private void merge(VolumeRecord complete, CatalogEdit edit) {
        VolumeRecord tombstone = tombstones.get(complete.id());
        if (tombstone != null && tombstone.origin() == null) {
            return;
        }
        // A tombstone with an origin takes the volume for an interrupted import.
        edit.delete(TOMBSTONES + complete.id());
        VolumeRecord own = volumes.getOrDefault(complete.name(), complete);
        if (own.id().equals(complete.id())) {
            // The data may be on the hosts of either, and surplus replicas are kept until they are not needed.
            edit.put(
                    own.origin() != null
                            ? complete
                            : own.withHosts(List.copyOf(complete.surplus()))
                                    .withHosts(complete.hosts())
                                    .withHosts(own.hosts()));
        }
    }

    static long versionOf(String head) {
        Matcher matcher = HEAD_VALUE.matcher(head);
        return matcher.matches() ? Long.parseLong(matcher.group(1)) : 0;
    }

    /// Returns the cluster's ID; empty if there is no cluster.
    public String clusterId() {
        return settings == null ? "" : settings.id();
    }

    /// Returns the settings of a catalog whose [#version()] is not 0.
    public ClusterSettings settings() {
        return Objects.requireNonNull(settings, "there is no cluster");
    }

    /// Returns the hosts by name, including removed ones.
    public SortedMap<String, HostRecord> hosts() {
        return Collections.unmodifiableSortedMap(hosts);
    }

    /// Returns the hosts that have not been removed.
    public List<HostRecord> presentHosts() {
        return presentHosts(_ -> true);
    }

    /// Returns the hosts that have not been removed, without the witnesses.
    public List<HostRecord> storageHosts() {
        return presentHosts().stream().filter(it -> !it.isWitness()).toList();
    }

    public boolean isWitness(String host) {
        return Optional.ofNullable(hosts().get(host))
                .filter(HostRecord::isWitness)
                .isPresent();
    }

    /// Returns the hosts that have not been removed, and whose names are chosen.
    public List<HostRecord> presentHosts(Predicate<String> chosen) {
        return hosts.values().stream()
                .filter(host -> host.mode() != HostRecord.Mode.REMOVED && chosen.test(host.name()))
                .toList();
    }

    /// Returns the chosen names of the hosts that have not been removed.
    public List<String> presentNames(Predicate<String> chosen) {
        return presentHosts(chosen).stream().map(HostRecord::name).toList();
    }

    /// Returns this catalog's record of a volume; empty if the volume has been deleted, even if its name is in use.
    public Optional<VolumeRecord> current(VolumeRecord volume) {
        return volume(volume.name(), volume.id());
    }

    /// Returns the volume with a name, if it has this ID.
    public Optional<VolumeRecord> volume(String name, String id) {
        return Optional.ofNullable(volumes.get(name)).filter(it -> it.id().equals(id));
    }

    /// Returns the volume that another host's command names, by its name or its [VolumeRecord#selector].
    ///
    /// @throws IOException if there is none
    public VolumeRecord select(String selector) throws IOException {
        VolumeRecord volume = volumes.get(VolumeSelector.parse(selector).name());
        if (volume == null || !(selector.equals(volume.name()) || selector.equals(volume.selector()))) {
            throw new IOException("there is no volume %s; see `lockstep volume list`".formatted(Names.quote(selector)));
        }
        return volume;
    }

    /// Whether a membership record may be that of a volume. While the volume's is not known, it may be any, unless a
    /// deleted volume with the same name may still be running.
    public boolean mayBelongTo(String membershipId, VolumeRecord volume) {
        String known = current(volume).orElse(volume).membershipId();
        return known == null ? !hasRemains(volume.name()) : known.equals(membershipId);
    }

    /// Whether a host may still have a replica of a deleted volume with this name.
    public boolean hasRemains(String name) {
        return tombstones.values().stream().anyMatch(it -> it.name().equals(name));
    }

    /// Whether this catalog is empty, or belongs to the cluster of another one. A host without a catalog that finds
    /// etcd empty founds its cluster again, and after a rotation it derives the ID from another key than the first.
    public boolean mayPrecede(Catalog other) {
        return version() == 0
                || clusterId().equals(other.clusterId())
                || other.rotatedIds().contains(clusterId());
    }

    private List<String> rotatedIds() {
        try {
            JsonNode rotation = Json.parse(get(KEY_ROTATION).orElse("{}"));
            return Stream.of("key", "previous")
                    .map(it -> ClusterSettings.idOf(rotation.path(it).asString("")))
                    .toList();
        } catch (IOException _) {
            return List.of();
        }
    }

    /// Returns the volumes by name.
    public SortedMap<String, VolumeRecord> volumes() {
        return Collections.unmodifiableSortedMap(volumes);
    }

    /// Returns the deleted volumes of which a host may still have a replica, by ID.
    public SortedMap<String, VolumeRecord> tombstones() {
        return Collections.unmodifiableSortedMap(tombstones);
    }

    /// Returns the keys whose values are invalid, each with the reason.
    public SortedMap<String, String> faults() {
        return Collections.unmodifiableSortedMap(faults);
    }

    /// Returns the value of a key, which is relative to the catalog.
    public Optional<String> get(String key) {
        return Optional.ofNullable(entries.get(key));
    }

    /// Returns the keys that begin with a prefix, in full, and their values.
    public SortedMap<String, String> entries(String prefix) {
        return Collections.unmodifiableSortedMap(entries.subMap(prefix, prefix + Character.MAX_VALUE));
    }

    /// Returns the value of a key as a record; empty if it is absent or invalid. Each value is parsed once, so all
    /// callers must pass the same type for a key.
    public <T extends Record> Optional<T> record(String key, Class<T> type) {
        return get(key).flatMap(text -> parsed.computeIfAbsent(key, _ -> {
                    try {
                        return Optional.of(RecordJson.parse(text, type));
                    } catch (IOException e) {
                        LOG.warn("the catalog's key {} is ignored: {}", Names.quote(key), e.getMessage());
                        return Optional.empty();
                    }
                }))
                .map(type::cast);
    }

    /// Returns the valid records whose keys begin with a prefix, by their full keys. See [#record].
    public <T extends Record> SortedMap<String, T> records(String prefix, Class<T> type) {
        SortedMap<String, T> records = new TreeMap<>();
        entries(prefix).keySet().forEach(key -> record(key, type).ifPresent(it -> records.put(key, it)));
        return records;
    }

    /// Returns the guest that uses a volume.
    public Optional<String> guestOf(String volume) {
        return get(GUEST_VOLUMES + volume);
    }
}
