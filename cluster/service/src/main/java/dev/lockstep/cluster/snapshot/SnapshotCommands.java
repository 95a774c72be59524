package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Create;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Delete;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Deleted;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Listing;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Revert;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Pin;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.BiPredicate;

/// The commands that create, list, pin, limit, recover, delete and revert snapshots.
record SnapshotCommands(SnapshotHost host, SnapshotService snapshots, Reverts reverts, SnapshotGuests guests) {
    private static final Duration REMOVAL_TIMEOUT = Duration.ofSeconds(30);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(50);

    List<Command<?>> commands() {
        return List.of(
                SnapshotCalls.CREATE.serve(it -> host.attempt(
                        "create the snapshot " + Names.quote(String.join(" ", it.names())), () -> create(it))),
                SnapshotCalls.LIST.serve(it -> host.attempt("list the snapshots", () -> list(it))),
                SnapshotCalls.DELETE.serve((it, caller) -> host.attempt(
                        "delete the snapshot " + Names.quote(it.name()), () -> delete(it, Wanted.by(caller)))),
                SnapshotCalls.REVERT.serve((it, caller) -> host.attempt(
                        (it.abandon() ? "abandon the revert to " : "revert to ") + Names.quote(it.name()),
                        () -> revert(it, Wanted.by(caller)))),
                SnapshotCalls.PIN.serve(
                        it -> host.attempt("pin the snapshot " + Names.quote(it.name()), () -> pin(it, true))),
                SnapshotCalls.UNPIN.serve(
                        it -> host.attempt("unpin the snapshot " + Names.quote(it.name()), () -> pin(it, false))),
                SnapshotCalls.LIMIT.serve(
                        it -> host.attempt("limit the snapshots of " + Names.quote(it.name()), () -> limit(it))),
                SnapshotCalls.RECOVER.serve(
                        it -> host.attempt("recover the snapshot " + Names.quote(it.name()), () -> recover(it))));
    }

    private SnapshotStatus[] create(Create request) throws IOException, InterruptedException {
        List<SnapshotName> names =
                request.names().stream().map(SnapshotName::parse).toList();
        if (names.stream().map(SnapshotName::name).distinct().count() != 1) {
            throw new IOException("snapshots that are taken together need the same name after the @");
        }
        if (request.guest() && names.size() > 1) {
            throw new IOException("--guest takes one name");
        }
        SnapshotName first = names.getFirst();
        Snapshot.Owner owner = request.restore() ? Snapshot.Owner.RESTORE : Snapshot.Owner.USER;
        SnapshotGroup group = request.guest()
                ? guests.create(first.subject(), first.name(), owner, request.quiesce())
                : snapshots.create(
                        names.stream().map(SnapshotName::subject).toList(), first.name(), owner, request.quiesce());
        return status(host.store().view(), group.volumes());
    }

    private SnapshotStatus[] list(Listing request) throws IOException, InterruptedException {
        ClusterView view = host.local().newestView();
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        String name = request.name();
        if (name == null) {
            return status(
                    view,
                    index.all().stream()
                            .filter(it -> !request.guest() || it.guest() != null)
                            .toList());
        }
        if (!request.guest()) {
            return status(view, index.of(view.catalog().select(name)));
        }
        List<Snapshot> found =
                index.ofGuest(name).stream().flatMap(List::stream).toList();
        if (found.isEmpty()) {
            guests.requireGuest(view.catalog(), name);
        }
        return status(view, found);
    }

    private SnapshotStatus[] status(ClusterView view, List<Snapshot> listed) {
        Copies copies = host.copies(view, listed, _ -> !listed.isEmpty());
        return listed.stream().map(copies::status).toArray(SnapshotStatus[]::new);
    }

    private static List<Snapshot> find(ClusterView view, String text, boolean guest) throws IOException {
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        SnapshotName name = SnapshotName.parse(text);
        if (guest) {
            return index.requireParts(name);
        }
        if (!view.catalog().volumes().containsKey(name.subject())
                && !index.ofGuest(name.subject()).isEmpty()) {
            throw new IOException("%s is a guest; pass --guest".formatted(Names.quote(name.subject())));
        }
        return List.of(index.require(name));
    }

    private Nothing pin(Delete request, boolean pinned) throws IOException, InterruptedException {
        ClusterView _ = host.store().refresh();
        ClusterView _ = host.store().update(view -> {
            CatalogEdit edit = new CatalogEdit();
            for (Snapshot snapshot : find(view, request.name(), request.guest())) {
                if (snapshot.owner() == Snapshot.Owner.BACKUP || snapshot.owner() == Snapshot.Owner.RESTORE) {
                    throw new IOException(
                            "it belongs to a %s; take a snapshot of your own".formatted(snapshot.owner()));
                }
                String key = SnapshotIndex.pinKey(snapshot, Pin.OPERATOR_ID);
                edit = pinned ? edit.put(key, Pin.OPERATOR) : edit.delete(key);
            }
            return edit;
        });
        return Call.NOTHING;
    }

    private SnapshotCalls.Usage limit(SnapshotCalls.Limit request) throws IOException, InterruptedException {
        ClusterView view = host.local().newestView();
        if (request.count() != null || request.space() != null) {
            view = host.store().update(latest -> {
                VolumeRecord volume = latest.catalog().select(request.name());
                SnapshotLimits old = SnapshotLimits.of(latest.catalog(), volume);
                return new CatalogEdit()
                        .put(
                                SnapshotLimits.KEYS + volume.id(),
                                new SnapshotLimits(
                                        Objects.requireNonNullElse(request.count(), old.count()),
                                        Objects.requireNonNullElse(request.space(), old.spaceBytes())));
            });
        }
        VolumeRecord volume = view.catalog().select(request.name());
        return new SnapshotCalls.Usage(
                SnapshotLimits.of(view.catalog(), volume),
                SnapshotLimits.counted(view.catalog(), volume).size(),
                host.copies(view, volume).usedBytes(volume));
    }

    /// The other snapshots that depend on the image are accepted too, so none may have a better copy elsewhere.
    private Nothing recover(SnapshotCalls.Recover request) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        Snapshot snapshot = index.require(SnapshotName.parse(request.name()));
        VolumeRecord volume = index.requireVolume(snapshot);
        Copies copies = host.copies(view, volume);
        if (!copies.doubters(snapshot).contains(request.from())) {
            throw new IOException("%s has no copy that waits to be accepted; see `lockstep volume status %s`"
                    .formatted(Names.quote(request.from()), volume.name()));
        }
        for (Snapshot each : index.of(volume)) {
            if (copies.doubters(each).contains(request.from()) && !copies.isLost(each)) {
                throw new IOException(
                        "another host may have an intact copy of %s; start all hosts of the volume, and wait until it is copied"
                                .formatted(each.fullName()));
            }
        }
        if (!request.from().equals(host.name())) {
            return host.call(request.from(), SnapshotCalls.RECOVER, request);
        }
        LocalSnapshots.replica(host, volume)
                .orElseThrow(() -> new IOException("its replica has stopped; try again"))
                .trust(Nonce.parse(snapshot.id()));
        return Call.NOTHING;
    }

    private Deleted delete(Delete request, Wanted wanted) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        List<Snapshot> doomed = find(view, request.name(), request.guest());
        Snapshot first = doomed.getFirst();
        if (!request.guest() && first.guest() != null && first.guest().volumes().size() > 1) {
            throw new IOException("it is a part of a guest's snapshot; run `lockstep snapshot delete --guest %s`"
                    .formatted(ShellWords.quoted(first.guest().name() + "@" + first.name())));
        }
        poll(doomed, (copies, it) -> copies.readers(it).isEmpty(), VolumeStatus.DISCONNECT_TIMEOUT)
                .requireNoClients(doomed);
        wanted.require();
        snapshots.delete(doomed);
        // The name is then gone from the exports, and the space is free, on the hosts that respond.
        host.awaitCatalog(host.store().view().catalog().version());
        Copies last = poll(doomed, (copies, it) -> copies.reclaimers(it).isEmpty(), REMOVAL_TIMEOUT);
        return new Deleted(doomed.stream()
                .flatMap(it -> last.reclaimers(it).stream())
                .distinct()
                .toList());
    }

    /// Returns the first copies of the online hosts in which each snapshot satisfies a condition, or else the
    /// last.
    private Copies poll(List<Snapshot> group, BiPredicate<Copies, Snapshot> condition, Duration timeout)
            throws InterruptedException {
        Deadline deadline = Deadline.after(timeout);
        while (true) {
            ClusterView view = host.store().view();
            Copies copies = host.copies(view, group, view::isOnline);
            if (group.stream().allMatch(it -> condition.test(copies, it)) || !deadline.pause(POLL_INTERVAL)) {
                return copies;
            }
        }
    }

    private Nothing revert(Revert request, Wanted wanted) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        List<Snapshot> group = find(view, request.name(), request.guest());
        boolean zeroLost = Boolean.TRUE.equals(request.zeroLost());
        if (request.abandon() && zeroLost) {
            throw new IOException("--abandon writes nothing; omit --zero-lost");
        }
        if (request.abandon()) {
            reverts.abandon(group);
        } else if (request.guest()) {
            guests.revert(SnapshotName.parse(request.name()).subject(), group, zeroLost, wanted);
        } else {
            reverts.revert(group.getFirst(), guests, zeroLost, wanted);
        }
        return Call.NOTHING;
    }
}
