package dev.lockstep.it.guest;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.libvirt.GuestHelper;
import dev.lockstep.cluster.simulation.libvirt.LibvirtContract;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Host;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;

/// The [LibvirtContract] on the helpers of two [Hosts] that have the package. The guest is a [CounterGuest] on
/// qemu-nbd, so the test needs no cluster. This process relays the migrations.
abstract class RealLibvirtContract extends LibvirtContract {
    private static final Path SOCKET = Path.of("/share/contract.sock");

    private final Host first;
    private final Host second;

    RealLibvirtContract(Host first, Host second) {
        this.first = first;
        this.second = second;
    }

    private record Shell(Host host) implements Controls {
        @Override
        public void cause(Event event) {
            host.run(
                    switch (event) {
                        case SUSPEND -> "virsh suspend " + NAME;
                        // A write to the chipset's reset register
                        case RESET -> "virsh qemu-monitor-command --hmp %s 'o /b 0xcf9 6'".formatted(NAME);
                        case SNAPSHOT -> """
                            virsh snapshot-create-as %1$s --disk-only --diskspec vda,file=/var/lib/libvirt/images/$RANDOM.qcow2
                            virsh blockcommit %1$s vda --active --pivot""".formatted(NAME);
                        case DELETE_SNAPSHOT -> "virsh snapshot-delete --current --metadata " + NAME;
                        case MANAGED_SAVE -> "virsh managedsave " + NAME;
                        case SIGKILL -> "kill -KILL $(cat /run/libvirt/qemu/%s.pid)".formatted(NAME);
                        case SIGTERM -> "kill -TERM $(cat /run/libvirt/qemu/%s.pid)".formatted(NAME);
                    });
        }

        @Override
        public void stopExport() {
            host.run("systemctl stop contract-export");
        }

        @Override
        public void startExport(long sizeBytes) {
            host.run("""
                truncate -s %1$d contract.raw; rm -f %2$s
                systemd-run --quiet --collect --unit contract-export --service-type forking --property UMask=0 \\
                  qemu-nbd --fork --persistent --shared 0 -f raw -x %3$s -k %2$s /root/contract.raw""".formatted(sizeBytes, SOCKET, NAME));
        }
    }

    @Override
    protected void onMachines(Check check) throws IOException, InterruptedException {
        Path share = first.hosts().share();
        Path key = Files.writeString(share.resolve("contract.psk"), "contract:" + "5a".repeat(32) + "\n");
        Files.setPosixFilePermissions(key, PosixFilePermissions.fromString("rw-------"));
        PairTls tls = PairTls.preSharedKeys(key, "contract");
        HostRecord record = recordOnLoopback();
        String helper = "run/lockstep-guest.sock";
        Shell shell = new Shell(first);
        // libvirt must find the socket of a migration at the path that it has in this process.
        first.run(
                "cp /share/guest.raw contract.raw; mkdir -p %s; ln -sfn /share %s".formatted(share.getParent(), share));
        shell.startExport(DISK_BYTES);
        try {
            check.run(new Machines(
                    new GuestHelper(first.file(helper), record, tls),
                    new GuestHelper(second.file(helper), record, tls),
                    record,
                    SOCKET,
                    share,
                    shell));
        } finally {
            Peer.Result _ = first.attempt("systemctl stop contract-export");
        }
    }

    /// Returns a host whose port for migrations, which is two above its `listen` port, is free.
    private static HostRecord recordOnLoopback() throws IOException {
        try (ServerSocket free = new ServerSocket(0, 1, InetAddress.getByAddress(new byte[] {127, 0, 0, 1}))) {
            String listen = "127.0.0.1:" + (free.getLocalPort() - 2);
            return new HostRecord("second", "second", listen, listen, DISK_BYTES, HostRecord.Mode.ACTIVE);
        }
    }
}
