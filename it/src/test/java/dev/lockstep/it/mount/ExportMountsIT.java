package dev.lockstep.it.mount;

import static dev.lockstep.it.mount.MountsIT.GUIDE;
import static dev.lockstep.it.mount.MountsIT.assertRejected;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Stages;
import dev.lockstep.it.guest.ClusterGuestStages;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Mounts the pair `db`, the quorum `data` and the export `plain` of qemu-nbd on `alpha`, one of two [Hosts] without a
/// cluster. It uses FUSE and loop devices. SQLite commits numbered rows on all three through each event.
@NeedsRoot
@Isolated("boots two hosts")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
@SuppressWarnings("NullAway.Init")
class ExportMountsIT {
    private static final List<String> DISKS = List.of("db", "data", "plain");
    private static final String SERVICES = "lockstep@db lockstep@data";
    private static final String URI = "nbds://bravo/plain?tls-psk-file=/share/tls/keys.psk&tls-username=qemu";

    private static final String CREATE = """
            lockstep colo init --name db --format raw --disk /var/lib/lockstep/db.raw alpha bravo
            cp -rp /etc/lockstep/db.peer /share
            lockstep quorum create data alpha:/var/lib/lockstep/data.raw bravo:/var/lib/lockstep/data.raw --size 128M
            cp -p /etc/lockstep/data.join /share""";

    private static final String JOIN = """
            cp -p /share/db.peer/* /etc/lockstep
            lockstep quorum join /share/data.join
            mkdir /share/tls; echo qemu:00112233445566778899aabbccddeeff >/share/tls/keys.psk
            truncate -s 128M plain.raw
            printf '%s\\n' [Service] Restart=always [Install] WantedBy=multi-user.target [Service] \
              'ExecStart=qemu-nbd -t -f raw -x plain --object tls-creds-psk,id=k,dir=/share/tls,endpoint=server --tls-creds k /root/plain.raw' \
              >/etc/systemd/system/plain.service
            systemctl enable --now plain""";

    private static final String START = """
            runuser -u lockstep -- truncate -s 128M /var/lib/lockstep/db.raw
            echo 'heartbeat-timeout = 5' >>/etc/lockstep/db.pair
            systemctl enable --now""" + " " + SERVICES;

    private Hosts hosts;
    private Host alpha;
    private Host bravo;

    @RegisterExtension
    final Stages stages = new Stages(() -> List.of(alpha, bravo)
            .forEach(host ->
                    System.out.println(host.attempt("journalctl -n 60 -u 'lockstep*' -u 'orders*' -u 'srv-*' -u plain")
                            .output())));

    @BeforeAll
    void boot(@TempDir Path temporary) {
        hosts = Hosts.withPackage(temporary, "alpha", "bravo");
        alpha = hosts.get("alpha");
        bravo = hosts.get("bravo");
    }

    @AfterAll
    void removeHosts() {
        try (Hosts _ = hosts) {
            List.of(alpha, bravo).forEach(host -> host.attempt(MountsIT.FREE_LOOP_DEVICES));
        }
    }

    /// The loops end at their first error.
    private void awaitCommits() {
        alpha.run("""
                for disk in %s; do
                  goal=$(($(wc -l </share/$disk.acknowledged) + 3))
                  while (($(wc -l </share/$disk.acknowledged) < goal)); do systemctl is-active -q orders-$disk; sleep 0.1; done
                done""".formatted(String.join(" ", DISKS)));
    }

    private static void assertAllCommits(Host host, String disk) {
        String last = host.run("sort -ncu /share/%s.acknowledged; tail -n 1 /share/%<s.acknowledged".formatted(disk));
        String check = GUIDE.get("sqlite3 /srv/db/shop.db 'PRAGMA integrity_check");
        assertEquals("ok\n" + last, host.run(check.replace("LAST", last).replace("/srv/db", "/srv/" + disk)));
    }

    private void awaitHealthy() {
        alpha.eventually("lockstep colo status db | grep running; lockstep quorum status data");
    }

    @Test
    @Order(1)
    void each_source_has_one_device_on_one_host() throws Exception {
        hosts.build("it/rigs/copy-programs \"$share/tools\" sqlite3 mkfs.ext4 e2fsck resize2fs qemu-nbd");
        ClusterGuestStages.concurrently(List.of(alpha, bravo), host -> host.run(MountsIT.INSTALL.formatted("")));
        alpha.run(CREATE);
        bravo.run(JOIN);
        ClusterGuestStages.concurrently(List.of(alpha, bravo), host -> host.run(START));
        alpha.eventually("lockstep colo promote db");
        awaitHealthy();
        alpha.run(GUIDE.get("lockstep mount data"));
        alpha.run("lockstep colo mount db /srv/db --mkfs ext4; lockstep mount '%s' /srv/plain --mkfs ext4"
                .formatted(URI));
        for (String disk : DISKS) {
            alpha.run("""
                    sqlite3 /srv/%1$s/shop.db 'CREATE TABLE orders (number INTEGER PRIMARY KEY)'
                    cat >%1$s.sh <<'END'
                    %2$s
                    END
                    touch /share/%1$s.acknowledged
                    systemd-run -u orders-%1$s -p RequiresMountsFor=/srv/%1$s sh -c 'sh /root/%1$s.sh >>/share/%1$s.acknowledged'""".formatted(disk, GUIDE.get("while sqlite3").replace("/srv/db", "/srv/" + disk)));
        }
        assertEquals(
                alpha.run("findmnt -no SOURCE /srv/db"),
                alpha.run("lockstep map 'nbd+unix:///db?socket=/var/run/lockstep/db.sock'"));
        assertRejected("mounted on another host", bravo, "lockstep mount db /srv/db");
        assertRejected("mounted on another host", bravo, "lockstep quorum map data");
        awaitCommits();
    }

    @Test
    @Order(2)
    void commits_continue_through_an_upgrade_and_crashes() {
        alpha.run("dpkg -i dist/lockstep_*.deb; systemctl restart " + SERVICES);
        bravo.run("systemctl restart plain");
        awaitCommits();
        awaitHealthy();
        alpha.run("systemctl kill -s KILL " + SERVICES);
        bravo.run("systemctl kill -s KILL plain");
        awaitCommits();
        awaitHealthy();
    }

    /// A container lacks the capability to grow ext4, so [KernelMountIT] checks that.
    @Test
    @Order(3)
    void the_devices_follow_a_resize() {
        alpha.run("lockstep colo resize db 256M; lockstep quorum resize data 256M");
        alpha.eventually(
                "for disk in db data; do test $(blockdev --getsize64 $(findmnt -no SOURCE /srv/$disk)) = $((256 << 20)); done");
        awaitCommits();
        awaitHealthy();
    }

    @Test
    @Order(4)
    void commits_continue_through_a_switchover_and_the_loss_of_the_server() {
        alpha.run("[[ $(lockstep colo status db) == 'db: secondary'* ]] || lockstep colo switchover db");
        bravo.run("lockstep quorum takeover data");
        awaitCommits();
        awaitHealthy();
        bravo.cutPower();
        alpha.eventually("lockstep colo failover db");
        alpha.eventually("lockstep quorum takeover data --force");
        bravo.powerOn();
        awaitCommits();
        awaitHealthy();
    }

    @Test
    @Order(5)
    void a_reboot_unmounts_before_the_services_stop_and_fstab_mounts_again() {
        String rest = GUIDE.get("db /srv/db").strip().split(" ", 3)[2];
        alpha.run("""
                printf '%%s %s\\n' 'db /srv/db' 'quorum:data /srv/data' '%s /srv/plain' >>/etc/fstab
                for disk in db data plain; do echo cached >/srv/$disk/last; done""".formatted(rest, URI));
        alpha.reboot().run();
        for (String disk : DISKS) {
            alpha.eventually("systemctl is-active srv-%s.mount".formatted(disk));
            alpha.run("grep cached /srv/%s/last".formatted(disk));
            assertAllCommits(alpha, disk);
        }
    }

    @Test
    @Order(6)
    void a_forced_mount_fences_the_other_host() {
        alpha.run("sync -f /srv/db /srv/data");
        for (String disk : List.of("db", "data")) {
            bravo.run("lockstep mount %s /srv/%<s --force --wait".formatted(disk));
            assertRejected("/old", alpha, "echo old | dd of=/srv/%s/old conv=fsync".formatted(disk));
            assertAllCommits(bravo, disk);
            alpha.run("lockstep unmount " + disk);
            bravo.run("umount /srv/" + disk);
            alpha.run("e2fsck -fn \"$(lockstep map %s)\"; lockstep unmap %<s".formatted(disk));
        }
    }
}
