package dev.lockstep.cluster.guest.snapshot;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.snapshot.Reverts;
import dev.lockstep.cluster.snapshot.SnapshotGuests;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.time.Duration;
import java.util.List;

/// The snapshots of guests, as one host's service provides them. Thread-safe.
public final class GuestSnapshots implements SnapshotGuests, AutoCloseable {
    private static final Call<Take, GuestSnapshot> TAKE = Call.internal(
                    "x-host-snapshot-guest",
                    "Takes the snapshot of a guest on the guest's host.",
                    Take.class,
                    GuestSnapshot.class)
            .within(Duration.ofMinutes(5));

    private record Take(
            @Argument("The guest, which runs on this host.") String guest,
            @Argument("The snapshot's name.") String name,
            @Argument("What deletes the snapshot.") Snapshot.Owner owner,
            @Argument("Freeze the guest's file systems.") boolean quiesce) {}

    private final SnapshotHost host;
    private final SnapshotService snapshots;
    private final GuestService guests;
    private final GuestReverts reverts;

    public GuestSnapshots(SnapshotHost host, SnapshotService snapshots, GuestService guests) {
        this.host = host;
        this.snapshots = snapshots;
        this.guests = guests;
        reverts = new GuestReverts(host, guests, new Reverts(host, snapshots));
    }

    /// Begins to complete interrupted reverts. It does not block.
    public void start() {
        reverts.start();
    }

    /// Returns the command for the host's monitor.
    public Command<?> command() {
        return TAKE.serve(it -> takeHere(host.store().refresh(), it));
    }

    @Override
    public SnapshotGroup create(String guest, String name, Snapshot.Owner owner, boolean quiesce)
            throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        Take request = new Take(guest, name, owner, quiesce);
        GuestStatus status = guests.status(view, guest);
        // Only the guest's host can freeze it, and has its latest firmware state.
        if (status.isStopped() || status.host().equals(host.name()) || !view.isOnline(status.host())) {
            return takeHere(view, request).toGroup();
        }
        SnapshotGroup group = host.call(status.host(), TAKE, request).toGroup();
        ClusterView _ = host.store().refresh();
        return group;
    }

    private GuestSnapshot takeHere(ClusterView view, Take request) throws IOException, InterruptedException {
        GuestStatus status = guests.status(view, request.guest());

        boolean runsHere = status.isRunning() && status.host().equals(host.name());
        if (runsHere) {
            guests.sync(request.guest());
        }
        Definition definition = guests.definition(host.store().view(), request.guest());
        guests.stored().requireNoLocalDisks(host.store().view(), request.guest());
        SnapshotGroup group = snapshots.create(
                List.copyOf(definition.volumes()),
                request.name(),
                request.owner(),
                new SnapshotService.SavedGuest(definition.name(), RecordJson.text(definition)),
                () -> {
                    if (request.quiesce() && !runsHere && !status.isStopped()) {
                        throw new IOException(
                                "the guest is %s on %s, and cannot be frozen; try again, or omit --quiesce"
                                        .formatted(status.state(), status.host()));
                    }
                    return request.quiesce() && runsHere ? guests.freeze(definition) : null;
                });
        return new GuestSnapshot(group.volumes(), definition, group.freezeError());
    }

    @Override
    public void requireGuest(Catalog catalog, String guest) throws IOException {
        if (catalog.get(GuestCatalog.GUESTS + guest).isEmpty()) {
            throw GuestCatalog.absent(guest);
        }
    }

    @Override
    public void revert(String guest, List<Snapshot> parts, boolean zeroLost, Wanted wanted)
            throws IOException, InterruptedException {
        reverts.revert(guest, GuestSnapshot.of(host.store().view().catalog(), parts), zeroLost, wanted);
    }

    @Override
    public void requireIdle(ClusterView view, String guest) throws IOException {
        reverts.requireStopped(view, guest);
        if (PendingReverts.intent(view.catalog(), guest).isPresent()) {
            throw new IOException("its guest is being reverted; try again when that is complete");
        }
    }

    @Override
    public void discardMemory(ClusterView view, String guest, Wanted wanted) throws IOException, InterruptedException {
        guests.stored().requireNoLocalDisks(view, guest);
        wanted.require();
        guests.stored().replace(guest, guests.definition(view, guest).xml());
    }

    @Override
    public void close() {
        reverts.close();
    }
}
