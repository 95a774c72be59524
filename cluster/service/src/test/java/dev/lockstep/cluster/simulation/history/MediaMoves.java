package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.Collections;
import java.util.List;
import java.util.Set;

/// The ISO images of guests. The moves on volumes and snapshots apply to their volumes too.
record MediaMoves(Operator operator, Ledger ledger) {
    List<Move> all() {
        return List.of(
                new Move("insert an ISO", 2, this::insert),
                new Move("eject an ISO", 1, () -> change(anyGuest(), "")),
                new Move("write to an ISO", 1, this::write));
    }

    private GuestDefinitions.Stored anyGuest() throws IOException, InterruptedException {
        return describe(operator.any(GuestMoves.names(ledger.catalog())));
    }

    private GuestDefinitions.Stored describe(String name) throws IOException, InterruptedException {
        return operator.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(name));
    }

    private void insert() throws IOException, InterruptedException {
        GuestDefinitions.Stored guest = anyGuest();
        long value = 1L + operator.below(2);
        BlockDevice image = new MemoryDevice(Operator.VOLUME_BYTES);
        fill(image, value);
        String sha256 = MediaVolumes.digest(image);
        ledger.expect(sha256, Collections.nCopies(Contents.BLOCKS, Set.of(value)));
        SimulatedHost host = operator.runningHost();
        operator.run(host, "insert ISO %d into %s".formatted(value, guest.name()), client -> {
            String volume = new MediaVolumes(client, host.network(), _ -> {})
                    .obtain("cd.iso", sha256, image.size(), 0, export -> {
                        try (BlockDevice device = host.network().open(RemoteOptions.of(export))) {
                            fill(device, value);
                        }
                    });
            change(guest, Domains.cdrom(volume, Site.SOCKET));
        });
    }

    private static void fill(BlockDevice device, long value) throws IOException {
        for (int block = 0; block < Contents.BLOCKS; block++) {
            Contents.store(device, block, value);
        }
    }

    private void change(GuestDefinitions.Stored guest, String cdrom) throws IOException {
        operator.site().host(guest.host()).libvirt().edit(guest.name(), xml -> Domains.withCdrom(xml, cdrom));
    }

    /// Ejects an image that was deleted before the cluster had stored its insertion.
    void ejectMissing(String name) throws IOException, InterruptedException {
        GuestDefinitions.Stored guest = describe(name);
        if (guest.xml().contains(".iso")
                && volumes().stream().noneMatch(it -> guest.xml().contains(it.name()))) {
            change(guest, "");
        }
    }

    private List<VolumeRecord> volumes() {
        return ledger.dataVolumes().stream().filter(VolumeRecord::isReadOnly).toList();
    }

    private void write() throws IOException {
        VolumeRecord volume = operator.any(volumes());
        operator.use(volume, volume.name(), _ -> true, device -> {
            try {
                Contents.store(device, 0, Time.nanos());
                Invariant.DATA.require(false, "the read-only volume %s has accepted a write", volume.name());
            } catch (BlockException _) {
                ledger.of(volume).contents.check(device, volume.name());
            }
        });
    }
}
