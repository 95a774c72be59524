package dev.lockstep.it.program;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Transcript;
import java.io.IOException;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs named quorums as services on hosts with systemd.
@NeedsRoot
class QuorumGuideIT {
    private static final String[] HOSTS = {"alpha", "bravo", "charlie"};

    @Test
    void every_command_prints_the_documented_output(@TempDir Path directory) throws IOException {
        try (Hosts hosts = Hosts.withPackage(directory, HOSTS)) {
            Transcript.of(hosts, HOSTS).run("docs/quorum.md");
        }
    }

    @Test
    void a_mirror_adopts_a_private_image_in_a_home_directory_and_fills_a_device(@TempDir Path directory) {
        try (Hosts hosts = Hosts.withPackage(directory, "alpha")) {
            Transcript _ = Transcript.of(hosts, "alpha");
            hosts.get("alpha").run("""
                umask 077; mkdir 'my 100% disks'; head -c 8M /dev/urandom >'my 100% disks/old.raw'
                lockstep quorum create old /dev/vg0/vm1 'my 100% disks/old.raw'
                systemctl enable --now lockstep@old
                lockstep quorum status --wait old || { journalctl -u lockstep@old; exit 1; }
                cmp -n 8M /dev/vg0/vm1 'my 100% disks/old.raw'
                lockstep ctl --pair old query-quorum
                lockstep backup run --pair old --repo /var/backups/old
                systemctl restart lockstep@old
                lockstep quorum verify old
                lockstep colo init --name vm1 --disk /srv/vm1/vm1.raw alpha bravo | grep 'scp -pr /etc/systemd/system/lockstep@vm1'
                test "$(systemctl show --value -p ProtectSystem lockstep@vm1)" = full""");
        }
    }
}
