package dev.lockstep.cluster.host;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The commands that change this host's drives, and the loop that completes their removal. Thread-safe.
public final class DriveCommands implements Loop.Step {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private final LocalHost host;
    private final HostPool pool;

    /// Admits one change at a time.
    private final Semaphore changing = new Semaphore(1);

    public DriveCommands(LocalHost host) {
        this.host = host;
        pool = host.pool();
    }

    public List<Command<?>> commands() {
        return List.of(
                DriveCalls.ADD.serve(it -> execute(it.host(), DriveCalls.ADD, it, "add", it.path(), () -> add(it))),
                DriveCalls.REMOVE.serve(it -> execute(
                        it.host(),
                        DriveCalls.REMOVE,
                        it,
                        it.cancel() ? "keep" : "remove",
                        it.drive(),
                        () -> remove(it))),
                DriveCalls.SET_CLASS.serve(it -> execute(
                        it.host(),
                        DriveCalls.SET_CLASS,
                        it,
                        "change",
                        it.drive(),
                        () -> store(find(it.drive(), false).withClass(it.driveClass())))));
    }

    /// Runs a change here, or passes its command on to the host that it names.
    private <A extends Record> DriveRecord execute(
            @Nullable String target,
            Call<A, DriveRecord> call,
            A arguments,
            String verb,
            String drive,
            Task.Work<DriveRecord> change)
            throws IOException, InterruptedException {
        String action = verb + " the drive";
        host.attempt(action, drive, () -> {
            ClusterView view = host.store().refresh();
            if (target != null
                    && !target.equals(host.name())
                    && !view.isOnline(view.host(target).name())) {
                throw new IOException("%s is offline; start its service".formatted(target));
            }
        });
        if (target != null && !target.equals(host.name())) {
            return host.peers().call(target, call, arguments);
        }
        List<DriveRecord> result = new ArrayList<>();
        changing.acquire();
        try {
            host.attempt(action, drive, () -> result.add(change.run()));
        } finally {
            changing.release();
        }
        return result.getFirst();
    }

    private List<DriveRecord> records() {
        return DriveRecord.of(host.view().catalog(), host.name()).stream()
                .map(it -> it.withPath(pool.drive(it).path().toString()))
                .toList();
    }

    /// @param removing which to prefer of a failed drive and its replacement at the same path
    private DriveRecord find(String pathOrId, boolean removing) throws IOException {
        return records().stream()
                .filter(it -> it.id().equals(pathOrId)
                        || Path.of(it.path())
                                .normalize()
                                .equals(Path.of(pathOrId).normalize()))
                .max(Comparator.comparing(it -> it.removing() == removing))
                .orElseThrow(() -> new IOException(
                        "%s has no such drive; see `lockstep cluster drive list`".formatted(host.name())));
    }

    private DriveRecord add(DriveCalls.Add request) throws IOException, InterruptedException {
        Path path = Path.of(request.path()).normalize();
        if (!path.isAbsolute()) {
            throw new IOException("its path must be absolute");
        }
        // A witness needs one drive for its catalog, and only this command replaces a recorded one.
        boolean replacesLast = pool.hasDriveRecords() && pool.fault() != null;
        if (host.view().host(host.name()).isWitness() && !replacesLast) {
            throw new IOException(
                    "%s is a witness, which stores no replicas; choose another host".formatted(host.name()));
        }
        DriveRecord added = new DriveRecord(
                Names.randomId(),
                host.name(),
                path.toString(),
                Objects.requireNonNullElse(request.driveClass(), ""),
                false);
        Pool directory = pool.storage().pools().apply(path, added.id());
        Pool.Identity found = Task.onDisk(directory::identify).await(Call.TIMEOUT, HostPool.HUNG);
        if (!found.host().isEmpty() && !found.host().equals(host.name())) {
            throw new IOException(
                    "it belongs to the host %s; choose another directory".formatted(Names.quote(found.host())));
        }
        for (DriveRecord other : records()) {
            requireDistinct(path, found, other, request.force());
        }
        if (found.onRootFileSystem() && !request.force()) {
            throw new IOException(
                    "it is on the root file system, like a mount point without its drive; mount the drive, or pass --force");
        }
        boolean _ = Task.onDisk(() -> {
                    directory.format();
                    return true;
                })
                .await(Call.TIMEOUT, HostPool.HUNG);
        DriveRecord stored = store(added);
        pool.drive(stored).awaitExamination(Call.TIMEOUT);
        // The next command may place a replica on it.
        boolean _ = host.store()
                .await(
                        view -> view.driveReport(stored)
                                .filter(it -> it.state().isUsable())
                                .isPresent(),
                        Call.TIMEOUT);
        return stored;
    }

    private void requireDistinct(Path path, Pool.Identity found, DriveRecord other, boolean force)
            throws IOException, InterruptedException {
        if (found.drive().equals(other.id())) {
            throw new IOException("it is already the drive %s of %s; see `lockstep cluster drive list`"
                    .formatted(other.path(), host.name()));
        }
        Drive drive = pool.drive(other);
        if (path.equals(drive.path())) {
            if (other.removing()) {
                return;
            }
            throw new IOException(
                    "another drive belongs at that path; mount it, or run `lockstep cluster drive remove` first");
        }
        Pool.Identity known = drive.isUsable() ? drive.query(Pool::identify) : null;
        if (overlap(path, drive.path()) || overlap(found.realPath(), known == null ? drive.path() : known.realPath())) {
            throw new IOException(
                    "it contains or lies within the drive %s; choose another directory".formatted(other.path()));
        }
        if (known != null && known.fileSystem().equals(found.fileSystem()) && !force) {
            throw new IOException(
                    "it shares a file system with the drive %s, so they would fill and fail together; mount a drive there, or pass --force"
                            .formatted(other.path()));
        }
    }

    private static boolean overlap(Path one, Path other) {
        return one.startsWith(other) || other.startsWith(one);
    }

    private DriveRecord remove(DriveCalls.Remove request) throws IOException, InterruptedException {
        DriveRecord drive = find(request.drive(), true);
        List<DriveRecord> staying = records().stream()
                .filter(it -> !it.removing() && !it.id().equals(drive.id()))
                .toList();
        if (request.cancel() && staying.stream().anyMatch(it -> it.path().equals(drive.path()))) {
            throw new IOException("another drive has taken its path; remove that one first, by its ID");
        }
        if (request.cancel() && !drive.removing()) {
            throw new IOException("it is not being removed; see `lockstep cluster drive list`");
        }
        if (!request.cancel() && staying.isEmpty() && pool.drive(drive).isUsable()) {
            throw new IOException(
                    "it is the last drive of %s; add another one first, or run `lockstep cluster remove %1$s`"
                            .formatted(host.name()));
        }
        return store(drive.withRemoving(!request.cancel()));
    }

    private DriveRecord store(DriveRecord drive) throws IOException, InterruptedException {
        while (!pool.hasDriveRecords()) {
            ClusterView _ = host.store().update(this::recordFirstDrive);
        }
        ClusterView _ = host.store().update(_ -> new CatalogEdit().put(drive.key(), drive));
        pool.saveList();
        return drive;
    }

    /// Records the existing replicas, and with the last of them their drive.
    private CatalogEdit recordFirstDrive(ClusterView view) {
        CatalogEdit edit = new CatalogEdit();
        ReplicaDrive onFirst = ReplicaDrive.on(DriveRecord.FIRST);
        volumesOf(view.catalog(), host.name())
                .filter(it ->
                        !ReplicaDrive.recorded(view.catalog(), host.name(), it).equals(Optional.of(onFirst)))
                .limit(CatalogEdit.KEYS_MAX)
                .forEach(it -> edit.put(ReplicaDrive.key(host.name(), it), onFirst));
        DriveRecord first = records().getFirst();
        return edit.changes().size() < CatalogEdit.KEYS_MAX ? edit.put(first.key(), first) : edit;
    }

    private static Stream<VolumeRecord> volumesOf(Catalog catalog, String name) {
        return Stream.concat(catalog.volumes().values().stream(), catalog.tombstones().values().stream())
                .filter(it -> it.involves(name));
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        ClusterView view = host.view();
        if (!view.isCurrent() || !host.isMember(view)) {
            return INTERVAL;
        }
        if (!pruneRecords(view).changes().isEmpty()) {
            ClusterView _ = host.store().update(this::pruneRecords);
        }
        changing.acquire();
        try {
            List<DriveRecord> leaving =
                    records().stream().filter(DriveRecord::removing).toList();
            for (DriveRecord drive : leaving) {
                if (isEmpty(view.catalog(), drive)) {
                    completeRemoval(drive);
                }
            }
            return leaving.isEmpty() ? Loop.UNTIL_WOKEN : INTERVAL;
        } finally {
            changing.release();
        }
    }

    /// Deletes the records of the replicas that this host or a removed one no longer has.
    private CatalogEdit pruneRecords(ClusterView view) {
        Set<String> keys = new TreeSet<>();
        for (String name : view.catalog().hosts().keySet()) {
            if (name.equals(host.name()) || view.isRemoved(name)) {
                keys.addAll(
                        view.catalog().entries(ReplicaDrive.PREFIX + name + "/").keySet());
            }
        }
        volumesOf(view.catalog(), host.name())
                .takeWhile(_ -> !keys.isEmpty())
                .forEach(it -> keys.remove(ReplicaDrive.key(host.name(), it)));
        CatalogEdit edit = new CatalogEdit();
        keys.stream().limit(CatalogEdit.KEYS_MAX).forEach(edit::delete);
        return edit;
    }

    /// Whether a drive has nothing that is needed. One that cannot be read may have the old copy of any moving replica.
    private boolean isEmpty(Catalog catalog, DriveRecord record) {
        Drive drive = pool.drive(record);
        return DriveRecord.of(catalog, host.name()).size() > 1
                && (drive.isUsable() || pool.isLost(drive))
                && volumesOf(catalog, host.name())
                        .noneMatch(volume -> ReplicaDrive.of(catalog, host.name(), volume)
                                        .filter(it -> it.id().equals(record.id()))
                                        .isPresent()
                                || (drive.isUsable()
                                        ? drive.holds(volume)
                                        : ReplicaDrive.isMoving(catalog, host.name(), volume)));
    }

    private void completeRemoval(DriveRecord record) throws IOException, InterruptedException {
        Drive drive = pool.drive(record);
        if (drive.isUsable()) {
            pool.usableDrives().stream()
                    .filter(it -> !it.equals(drive))
                    .findFirst()
                    .orElseThrow(
                            () -> new IOException("cannot remove the drive %s: no other drive works; repair or add one"
                                    .formatted(record.path())))
                    .inheritFrom(drive);
        }
        ClusterView after = host.store()
                .update(view ->
                        isEmpty(view.catalog(), record) ? new CatalogEdit().delete(record.key()) : new CatalogEdit());
        if (after.catalog().get(record.key()).isEmpty()) {
            host.record(ClusterEvent.of("host", "the drive %s has been removed".formatted(record.path())));
            if (drive.isUsable()) {
                drive.release();
            }
        }
    }
}
