package dev.lockstep.it.daemon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Moves a disk under the packaged systemd unit, which restarts the server after each kill.
@NeedsRoot
class DiskServiceIT {
    @Test
    void a_move_survives_kills_before_and_after_the_switch(@TempDir Path directory) {
        String disk = "LOCKSTEP_MONITOR=unix:/run/lockstep/disk.qmp lockstep disk ";
        String move = disk + "move /srv/images/disk.qcow2";
        String io = "qemu-io -f raw 'nbd+unix:///?socket=/run/lockstep/disk.sock' ";
        try (Hosts hosts = Hosts.withPackage(directory, "alpha")) {
            Host host = hosts.get("alpha");
            host.run(Guide.read("install").get("apt-get install"));
            host.run(Guide.read("install").get("runuser"));
            host.run(io + "-c 'write -P 1 0 32M'; install -d -o lockstep /srv/images");
            assertTrue(host.attempt(move).errors().contains("ReadWritePaths="));
            // The service's own directory of that name is deleted when it stops.
            assertTrue(host.attempt(disk + "move /var/tmp/disk.qcow2").errors().contains("PrivateTmp="));
            host.run(Guide.read("disk").get("# Needs systemd"));

            host.run("(%s --rate 1k || touch failed) >log 2>&1 &".formatted(move));
            host.eventually("grep 'mirror running' log");
            kill(host, 1);
            host.eventually("test -e failed");
            host.run("test ! -e /srv/images/disk.qcow2");
            assertTrue(host.run(move).contains("Can be deleted: /var/lib/lockstep/disk.qcow2"));

            host.run(io + "-c 'write -P 2 32M 1M'; rm /var/lib/lockstep/disk.qcow2");
            kill(host, 2);
            host.run(move);
            host.run(io + "-c 'read -P 1 0 32M' -c 'read -P 2 32M 1M'");
            assertEquals("disk.qcow2", host.run("ls /srv/images"));
        }
    }

    @Test
    void an_error_names_the_setting_that_keeps_the_service_from_a_file(@TempDir Path directory) {
        try (Hosts hosts = Hosts.withPackage(directory, "alpha")) {
            Host host = hosts.get("alpha");
            host.run(Guide.read("install").get("apt-get install"));
            host.run(
                    "install -d -o lockstep /srv/images /home/images /var/tmp/images; for each in /srv /home /var/tmp; do"
                            + " runuser -u lockstep -- truncate -s 1M $each/images/a.raw; done");
            Map.of(
                            "-k a.sock /srv/images/a.raw", "ReadWritePaths=",
                            "-k /srv/images/a.sock null-co://", "ReadWritePaths=",
                            "-k a.sock --monitor unix:/srv/images/a.qmp null-co://", "ReadWritePaths=",
                            "-k a.sock --pid-file /srv/images/a.pid null-co://", "ReadWritePaths=",
                            "-k a.sock /home/images/a.raw", "ProtectHome=",
                            "-k a.sock /var/tmp/images/a.raw", "PrivateTmp=")
                    .forEach((options, setting) -> {
                        String name = "case" + Integer.toHexString(options.hashCode());
                        host.run("echo 'COMMAND=\"nbd -f raw %s\"' >/etc/lockstep/%s.conf".formatted(options, name));
                        host.run("! systemctl start lockstep@%s; systemctl stop lockstep@%<s".formatted(name));
                        host.eventually("journalctl -u lockstep@%s | grep %s".formatted(name, setting));
                    });
        }
    }

    private static void kill(Host host, int restarts) {
        host.run("systemctl kill --signal=KILL lockstep@disk");
        host.eventually("test $(systemctl show -P NRestarts lockstep@disk) = %d; systemctl is-active lockstep@disk"
                .formatted(restarts));
    }
}
