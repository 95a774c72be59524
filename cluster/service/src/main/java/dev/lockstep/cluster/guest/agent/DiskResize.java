package dev.lockstep.cluster.guest.agent;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCalls.Resize;
import dev.lockstep.cluster.guest.GuestCalls.Resized;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.libvirt.NbdDisk;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Optional;

/// Makes a running guest see that a volume has grown.
///
/// NBD cannot announce a size, and QEMU grows a disk only up to the size that it was given when it connected. The
/// guest's host therefore closes that connection, and QEMU opens another. A vhost-user-blk disk needs nothing.
record DiskResize(GuestHost host, GuestCatalog catalog) {
    List<Command<?>> commands() {
        return List.of(GuestCalls.RESIZE.serve(this::resize), GuestCalls.RESIZE_HERE.serve(this::resizeHere));
    }

    private Guest user(ClusterView view, String volume) throws IOException {
        String name = view.catalog().guestOf(volume).orElseThrow(() -> new IOException("no guest uses the volume"));
        return catalog.require(view, name);
    }

    private Resized resize(Resize request) throws IOException, InterruptedException {
        ClusterView view = catalog.current();
        Guest guest = user(view, request.volume());
        if (!guest.hasInstance()) {
            return new Resized("the guest %s sees the new size when it starts".formatted(guest.name()));
        }
        try {
            if (!view.isOnline(guest.host())) {
                throw new IOException("its host %s is offline or cut off from etcd; wait until the guest runs"
                        .formatted(guest.host()));
            }
            return host.monitors().call(guest.host(), GuestCalls.RESIZE_HERE, request);
        } catch (IOException e) {
            throw new QmpException(("the volume %s has grown, but the guest %s still has the old size: %s. Then repeat"
                            + " this command, or stop and start the guest")
                    .formatted(request.volume(), guest.name(), e.getMessage()));
        }
    }

    private Resized resizeHere(Resize request) throws IOException, InterruptedException {
        String volume = request.volume();
        Guest guest = user(catalog.current(), volume);
        if (guest.phase() != Guest.Phase.RUNNING || !guest.host().equals(host.name())) {
            throw new IOException("it is migrating or restarting; wait until it runs");
        }
        if (!host.volumes().serves(volume, request.size())) {
            throw new IOException(
                    "%s does not serve that size yet; see `lockstep volume status`".formatted(host.name()));
        }
        Optional<NbdDisk> disk = NbdDisk.find(host.libvirt(), guest.definition().uuid(), volume);
        if (disk.isPresent()) {
            resizeNbd(guest, request, disk.get());
        }
        return new Resized(
                disk.isEmpty() || disk.get().isVirtio()
                        ? "the guest %s sees the new size; grow the partition and the file system inside it"
                                .formatted(guest.name())
                        : ("QEMU has the new size. Inside the guest %s, rescan the disk (on Linux: echo 1"
                                        + " >/sys/block/sdX/device/rescan), and grow the partition and the file system")
                                .formatted(guest.name()));
    }

    private void resizeNbd(Guest guest, Resize request, NbdDisk disk) throws IOException {
        if (disk.reconnects()) {
            host.volumes().disconnectOutdated(request.volume());
        }
        try {
            disk.grow(host.libvirt(), guest.definition().uuid(), request.size());
        } catch (IOException e) {
            throw new IOException(
                    disk.reconnects()
                            ? "libvirt has failed (%s); correct that".formatted(e.getMessage())
                            : "its disk has no <reconnect>, so run `lockstep guest migrate %s`"
                                    .formatted(ShellWords.quoted(guest.name())),
                    e);
        }
    }
}
