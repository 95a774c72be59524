package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.EventFile;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.Semaphore;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host's pool: the [Drive]s that the catalog names. It works while one of them does. Thread-safe.
public final class HostPool implements AutoCloseable {
    /// The message of a file operation that has not returned in time.
    public static final String HUNG = "the disk does not respond; check the kernel's log";

    private static final Duration INTERVAL = Duration.ofSeconds(1);

    /// A drive that is being emptied is busy, so a shorter stall does not show that it has failed.
    private static final Duration STALL_MAX = Duration.ofSeconds(30);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final Storage storage;
    private final HostConfig config;
    private final CatalogStore store;
    private final Duration timeout;
    private final ExpectedWrites expectedWrites = new ExpectedWrites();
    private final Loop loop = new Loop("drives", this::followCatalog);

    /// The drives that are examined, by ID. Until the view is current, they include those of the saved list.
    private final Map<String, Drive> opened = new ConcurrentSkipListMap<>();

    /// Admits one [#saveList] at a time.
    private final Semaphore listing = new Semaphore(1);

    private volatile Storage.Listed listed = Storage.Listed.NONE;
    private volatile boolean accepted;
    private volatile boolean stopped;

    /// @param timeout how long an examination may take before a drive counts as hung
    HostPool(Storage storage, HostConfig config, CatalogStore store, Duration timeout) {
        this.storage = storage;
        this.config = config;
        this.store = store;
        this.timeout = timeout;
    }

    /// Starts to examine the drives, and waits a limited time for the first results.
    void start(Duration wait) throws InterruptedException {
        try {
            listed = Task.onDisk(storage::load).await(wait, HUNG);
        } catch (IOException e) {
            LOG.warn("the drives are taken from the catalog: {}", e.getMessage());
        }
        store.onChange(this::wake);
        Deadline deadline = Deadline.after(wait);
        for (Drive drive : listed.drives().isEmpty()
                ? drives()
                : listed.drives().stream().map(this::drive).toList()) {
            drive.awaitExamination(deadline.left());
        }
        if (listed.drives().isEmpty() && !isPresent()) {
            examineUnlisted(deadline);
        }
        loop.start();
    }

    /// Reads the catalog of an added drive that `--pool` names, so that a host without its list finds the others.
    private void examineUnlisted(Deadline deadline) throws InterruptedException {
        try {
            Pool.Identity found = Task.onDisk(storage.pools().apply(config.pool(), DriveRecord.FIRST)::identify)
                    .await(deadline.left(), HUNG);
            drive(new DriveRecord(found.drive(), host(), config.pool().toString(), "", false))
                    .awaitExamination(deadline.left());
        } catch (IOException | IllegalArgumentException _) {
            // It has no valid ID, and the first drive reports the fault.
        }
    }

    private void wake() {
        opened.values().forEach(it -> it.loop().wake());
    }

    private Duration followCatalog() throws IOException, InterruptedException {
        expectedWrites.removeEnded();
        List<Drive> unused = new ArrayList<>(opened.values());
        unused.removeAll(drives());
        if (store.view().isCurrent()) {
            for (Drive drive : unused) {
                drive.loop().stop();
                opened.remove(drive.id());
            }
            saveList();
        }
        return INTERVAL;
    }

    /// Copies the drives of the catalog to the list outside them.
    void saveList() throws IOException, InterruptedException {
        saveList(0);
    }

    private void saveList(long moveVersion) throws IOException, InterruptedException {
        listing.acquire();
        try {
            List<DriveRecord> records = DriveRecord.recorded(store.view().catalog(), host());
            Storage.Listed next = records.isEmpty()
                    ? Storage.Listed.NONE
                    : new Storage.Listed(records, Math.max(moveVersion, listed.moveVersion()));
            if (!next.equals(listed)) {
                listed = Task.onDisk(() -> {
                            storage.save(next);
                            return next;
                        })
                        .await();
            }
        } finally {
            listing.release();
        }
    }

    /// Stores the catalog's version for [#requireRecentCatalog], before a replica starts on another drive.
    public void recordMove() throws InterruptedException {
        try {
            requireMoveRecorded();
        } catch (IOException e) {
            // The list may be on the file system whose failure has caused the move.
            LOG.warn("{}", e.getMessage());
        }
    }

    /// Stores the catalog's version for [#requireRecentCatalog], or fails.
    public void requireMoveRecorded() throws IOException, InterruptedException {
        saveList(store.view().catalog().version());
    }

    /// Rejects the saved catalog of a drive that was away during a move, because it names the stale copy.
    void requireRecentCatalog() throws IOException {
        ClusterView view = store.view();
        if (!view.isCurrent() && view.catalog().version() < listed.moveVersion()) {
            throw new IOException("it may have moved to a drive that is missing; mount all drives of %s, or start etcd"
                    .formatted(host()));
        }
    }

    String host() {
        return config.name();
    }

    Storage storage() {
        return storage;
    }

    /// Whether the host's drives have ever been changed. Until then, the catalog records nothing about them.
    public boolean hasDriveRecords() {
        return !DriveRecord.recorded(store.view().catalog(), host()).isEmpty();
    }

    private List<DriveRecord> records() {
        return DriveRecord.of(store.view().catalog(), host());
    }

    /// Returns the drive of a record, and starts to examine it if necessary.
    Drive drive(DriveRecord record) {
        Drive known = opened.get(record.id());
        if (known != null) {
            return known;
        }
        Path path = record.id().equals(DriveRecord.FIRST) ? config.pool() : Path.of(record.path());
        Drive added = new Drive(record.id(), path, storage.pools().apply(path, record.id()), this, store, timeout);
        known = opened.putIfAbsent(record.id(), added);
        if (known == null && !stopped) {
            added.loop().start();
        }
        return Objects.requireNonNullElse(known, added);
    }

    /// Returns the drives, of which there is at least one.
    public List<Drive> drives() {
        return records().stream().map(this::drive).toList();
    }

    public List<Drive> usableDrives() {
        return drives().stream().filter(Drive::isUsable).toList();
    }

    /// Returns the usable drives; if there is none, all, so that a call reads what it can or reports a fault.
    public List<Drive> bestDrives() {
        List<Drive> usable = usableDrives();
        return usable.isEmpty() ? drives() : usable;
    }

    /// Returns the drive of a volume's replica; empty if none has been chosen.
    public Optional<Drive> driveOf(VolumeRecord volume) {
        return ReplicaDrive.byId(store.view().catalog(), host(), volume.id()).map(this::drive);
    }

    /// Returns the drive of a replica that should exist.
    public Drive requireDrive(VolumeRecord volume) throws IOException {
        return driveOf(volume)
                .orElseThrow(() -> new IOException("%s has no replica of %s".formatted(host(), volume.name())));
    }

    public boolean isRemoving(Drive drive) {
        return records().stream().anyMatch(it -> it.removing() && it.id().equals(drive.id()));
    }

    /// Whether a drive's replicas should be rebuilt: it has been unusable for `replace-after`, or is also being
    /// removed.
    public boolean isLost(Drive drive) {
        Duration downtime = drive.downtime();
        return !downtime.isZero()
                && hasDriveRecords()
                && (downtime.toSeconds() >= store.view().catalog().settings().replaceAfterSeconds()
                        || (isRemoving(drive)
                                && downtime.compareTo(drive.isHung() ? timeout.plus(STALL_MAX) : timeout) > 0));
    }

    /// Returns the IDs of the volumes whose replicas are on a drive that [#isLost].
    List<String> lostVolumes() {
        List<Drive> lost = drives().stream().filter(this::isLost).toList();
        return store.view().catalog().volumes().values().stream()
                .filter(it ->
                        !lost.isEmpty() && driveOf(it).filter(lost::contains).isPresent())
                .map(VolumeRecord::id)
                .toList();
    }

    /// Returns the drives that must be searched before a volume counts as absent: the usable ones, and that of its
    /// replica, unless the operator has given it up.
    public List<Drive> drivesToSearch(VolumeRecord volume) {
        Optional<Drive> own = driveOf(volume).filter(it -> !isLost(it) || !isRemoving(it));
        return Stream.concat(own.stream(), usableDrives().stream()).distinct().toList();
    }

    /// Receives the catalog of a drive that has appeared.
    void noteCatalog(Catalog found) {
        HostRecord known = store.view().catalog().hosts().get(host());
        if (found.version() > 0) {
            accepted = true;
        } else if (known != null && known.mode() == HostRecord.Mode.REMOVED) {
            // A removed host joins again with a pool that has no catalog, as it would after a restart.
            accepted = false;
        }
    }

    /// Whether a drive is present, and the view has taken its catalog into account.
    public boolean isPresent() {
        return drives().stream().anyMatch(Drive::isPresent);
    }

    /// Returns why no drive can be used; null if one can.
    public @Nullable String fault() {
        return bestDrives().getFirst().fault();
    }

    /// Whether the cluster has accepted this host, in this run or according to a saved catalog.
    boolean isAccepted() {
        return accepted;
    }

    /// Records that the cluster has accepted this host. No catalog is saved before.
    void accept() {
        if (!accepted) {
            accepted = true;
            wake();
        }
    }

    /// Returns the sum of the drives' space.
    public Pool.Space space() {
        List<Pool.Space> all = bestDrives().stream().map(Drive::space).toList();
        return new Pool.Space(
                all.stream().mapToLong(Pool.Space::totalBytes).sum(),
                all.stream().mapToLong(Pool.Space::freeBytes).sum());
    }

    /// Returns the [Drive#roundedFreeBytes] of the emptiest drive, because a replica must fit on one.
    long roundedFreeBytes() {
        return bestDrives().stream()
                .filter(it -> !isRemoving(it))
                .mapToLong(Drive::roundedFreeBytes)
                .max()
                .orElse(0);
    }

    /// Describes the drives, by ID.
    ///
    /// @param rounded whether the free space is that for a `Presence`
    public Map<String, DriveReport> reports(boolean rounded) {
        return drives().stream().collect(Collectors.toMap(Drive::id, it -> it.report(rounded)));
    }

    /// Runs a query on each drive, and returns the results by the drive's ID.
    ///
    /// @throws IOException if it fails on all
    <T> Map<String, T> queryAll(Drive.Use<T> query) throws IOException, InterruptedException {
        Map<String, T> results = new TreeMap<>();
        IOException failure = null;
        for (Drive drive : bestDrives()) {
            try {
                results.put(drive.id(), drive.query(query));
            } catch (IOException e) {
                failure = e;
            }
        }
        if (results.isEmpty() && failure != null) {
            throw failure;
        }
        return results;
    }

    public ExpectedWrites expectedWrites() {
        return expectedWrites;
    }

    public long usedBytes(VolumeRecord volume) throws IOException, InterruptedException {
        Optional<Drive> drive = driveOf(volume);
        return drive.isEmpty() ? 0 : drive.get().usedBytes(volume);
    }

    /// Deletes all copies of a volume, unless the view is no longer current.
    public void delete(VolumeRecord volume) throws IOException, InterruptedException {
        for (Drive drive : drivesToSearch(volume)) {
            drive.delete(volume);
        }
    }

    /// Returns the location of a replica of each volume, by the volume's ID. It waits for a limited time.
    public Map<String, String> list() throws IOException, InterruptedException {
        Map<String, String> replicas = new TreeMap<>();
        queryAll(Pool::list).values().forEach(replicas::putAll);
        return replicas;
    }

    /// Returns the event files, with those on full drives last.
    List<EventFile> eventFiles() throws IOException, InterruptedException {
        List<EventFile> files = new ArrayList<>();
        for (Drive drive : bestDrives()) {
            if (drive.isPresent()) {
                files.add(
                        drive.space().isFull() ? files.size() : 0,
                        new EventFile(drive.use(Pool::eventFile), drive::run));
            }
        }
        return files;
    }

    /// Stops without saving the catalog.
    void crash() {
        stopped = true;
        loop.stop();
        opened.values().forEach(it -> it.loop().stop());
        Loop.closeAll(opened.values().stream()
                .filter(it -> !it.isHung())
                .map(Drive::loop)
                .toList());
    }

    /// Stops, and saves the newest catalog on each drive that does not hang.
    @Override
    public void close() {
        crash();
        drives().forEach(Drive::saveCatalog);
    }
}
