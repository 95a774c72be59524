package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestRecords;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/// Attempts to write to a guest's disk from outside its host. A connected writer keeps other hosts away by itself, so
/// only a guest that has stopped depends on the fence alone.
record FenceMoves(Operator operator, Ledger ledger, GuestMoves guests, Faults faults) {
    /// No client checks this block, and it holds zeroes.
    private static final long SPARE_OFFSET = 128 << 10;

    List<Move> all() {
        return List.of(
                new Move("write to a guest's disk", 3, true, this::intrude),
                new Move("depose an instance", 1, true, this::depose));
    }

    private void intrude() throws IOException, InterruptedException {
        String guest = guests.anyGuest();
        writeFromOutside(guest);
        GuestMoves.stopIfPresent(operator, guest);
        writeFromOutside(guest);
    }

    private void writeFromOutside(String guest) throws IOException, InterruptedException {
        Catalog before = ledger.refresh().catalog();
        VolumeRecord disk = guests.diskOf(guest);
        SimulatedHost host = operator.any(operator.runningHosts().stream()
                .filter(it -> it.catalog().current(disk).isPresent() && GuestRecords.excludes(before, guest, it.name()))
                .toList());
        try (BlockDevice device = host.network().open(RemoteOptions.of(new NbdUri(Site.EXPORT, disk.name())))) {
            var _ = Simulator.current().after(Duration.ofSeconds(5), () -> Operator.disconnect(device));
            device.write(SPARE_OFFSET, ByteBuffer.allocate(4096), Set.of());
        } catch (BlockException e) {
            operator.log("rejected: %s", String.valueOf(e.getMessage()));
            return;
        }
        Invariant.WRITER.require(
                !ledger.refresh().catalog().get("guests/" + guest).equals(before.get("guests/" + guest)),
                "a client on %s has written to the disk %s of %s",
                host.name(),
                disk.name(),
                guest);
    }

    /// Lets an instance reach its disks again after its successor has written to them. The workload checks its writes.
    private void depose() throws IOException, InterruptedException {
        faults.repairAll();
        String guest = guests.anyGuest();
        guests.start(guest, false);
        Site site = operator.site();
        SimulatedHost host =
                site.host(operator.any(site.hypervisors().instances(guest)).machine());
        int boots = site.hypervisors().boots(guest);
        // Without its helper, the host cannot destroy the instance.
        host.libvirt().setAvailable(false);
        Stream.concat(Site.NAMES.stream(), Stream.of(SimulatedEtcd.EXTERNAL))
                .filter(it -> !it.equals(host.name()))
                .forEach(it -> site.topology().setCut(host.name(), it, true));
        try {
            if (!Operator.within(40, () -> site.hypervisors().boots(guest) > boots)) {
                throw new IOException("no other host has started the guest");
            }
            Time.sleep(Duration.ofSeconds(2));
            operator.any(site.hypervisors().instances(guest).stream()
                            .filter(it -> !it.machine().equals(host.name()))
                            .toList())
                    .shutDown();
            site.topology().repairLinks();
            Time.sleep(Duration.ofSeconds(12));
        } finally {
            faults.repairAll();
        }
    }
}
