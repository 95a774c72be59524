package dev.lockstep.it.mount;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Stages;
import dev.lockstep.it.guest.ClusterGuestStages;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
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

/// Carries out the guide to mounts on three [Hosts] under systemd, with FUSE and loop devices. SQLite commits numbered
/// rows through each fault. A power cut kills the mount server, so the file system loses its page cache.
@NeedsRoot
@Isolated("boots three hosts")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
@SuppressWarnings("NullAway.Init")
class MountsIT {
    static final Guide GUIDE = Guide.read("mounts");

    static final String INSTALL = """
            apt-get install -y ./dist/lockstep_*.deb %s
            cp --update=none /share/tools/bin/* /usr/bin
            cp --update=none /share/tools/lib/*-gnu/* /usr/lib/*-linux-gnu
            cp /share/tools/lib/*-gnu/libsqlite3* /usr/local/lib; ldconfig
            { echo 'c /dev/fuse 600 - - - 10:229'; echo 'c /dev/loop-control 600 - - - 10:237'
              for n in {0..127}; do echo "b /dev/loop$n 600 - - - 7:$n"; done; } >/etc/tmpfiles.d/mounts.conf
            systemd-tmpfiles --create mounts.conf""";

    private static final String COMMIT = """
            cat >commit <<'END'
            %s
            END
            systemd-run -u orders sh -c 'sh /root/commit >>/share/acknowledged'""".formatted(GUIDE.get("while sqlite3"));

    /// The freeze holds the file system's lock, and waits for the service.
    private static final String START_DURING_FREEZE = """
            systemctl stop lockstep@cluster
            systemd-run -u freeze sh -c 'fsfreeze -f /srv/logs; fsfreeze -u /srv/logs'
            until pgrep -r D fsfreeze; do sleep 0.1; done
            systemctl start lockstep@cluster; lockstep cluster status --wait""";

    /// The kernel outlives a host, so this marks the host's loop devices for removal after their last use.
    static final String FREE_LOOP_DEVICES = """
            for state in /run/lockstep-mounts/devices/*.json; do
              for file in $(grep -lF "$state" /sys/block/loop*/loop/backing_file); do losetup -d "/dev/$(cut -d/ -f4 <<<"$file")"; done
            done""";

    private Hosts hosts;
    private Host alpha;
    private Host bravo;
    private Host charlie;

    @RegisterExtension
    final Stages stages = new Stages(() -> all().forEach(host -> System.out.println(
            host.attempt("journalctl -n 40 -u 'lockstep*' -u orders -u 'srv-*'; timeout 20 lockstep cluster status")
                    .output())));

    private List<Host> all() {
        return List.of(alpha, bravo, charlie);
    }

    @BeforeAll
    void boot(@TempDir Path temporary) {
        hosts = Hosts.withPackage(temporary, "alpha", "bravo", "charlie");
        alpha = hosts.get("alpha");
        bravo = hosts.get("bravo");
        charlie = hosts.get("charlie");
    }

    @AfterAll
    void removeHosts() {
        try (Hosts _ = hosts) {
            all().forEach(host -> host.attempt(FREE_LOOP_DEVICES));
        }
    }

    static void assertRejected(String text, Host host, String command) {
        Peer.Result result = host.attempt(command);
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains(text), result::toString);
    }

    private void awaitCommits(Host host) {
        host.run("""
                touch /share/acknowledged; goal=$(($(wc -l </share/acknowledged) + 5))
                while (($(wc -l </share/acknowledged) < goal)); do systemctl is-active -q orders; sleep 0.1; done""");
    }

    private static void assertAllCommits(Host host) {
        host.run("sort -ncu /share/acknowledged");
        String last = host.run("tail -n 1 /share/acknowledged");
        String check = GUIDE.get("sqlite3 /srv/db/shop.db 'PRAGMA integrity_check");
        assertEquals("ok\n" + last, host.run(check.replace("LAST", last)));
    }

    /// Ends with the advised remedy. The other hosts keep the etcd that their package has installed.
    private void initTakesOverNothingThatIsInUse(String init) {
        alpha.run("mkdir /srv/site; touch /srv/site/index.html");
        assertRejected("it has other files", alpha, init + " --pool /srv/site");
        alpha.run("apt-get install -y etcd-client; systemctl start etcd; etcdctl put leader db1");
        assertRejected("has the data of another program", alpha, init);
        assertEquals("db1", alpha.run("etcdctl get --print-value-only leader; systemctl stop etcd"));
        String error = alpha.attempt(init).errors();
        assertTrue(error.contains("has the data of another program"), error);
        alpha.run(error.replaceFirst("(?s).*run `([^`]*)`.*", "$1"));
    }

    @Test
    @Order(1)
    void one_host_at_a_time_mounts_a_volume() throws Exception {
        hosts.build("it/rigs/copy-programs \"$share/tools\" sqlite3 mkfs.ext4 e2fsck mkfs.xfs xfs_growfs");
        ClusterGuestStages.concurrently(all(), host -> host.run(INSTALL.formatted("etcd-server")));
        String init = ClusterGuestStages.GUIDE.get("lockstep cluster init").strip();
        initTakesOverNothingThatIsInUse(init);
        String join = ClusterGuestStages.joinCommand(alpha.run(init));
        bravo.run(join);
        charlie.run(join);
        alpha.run("lockstep cluster status --wait\n" + GUIDE.get("lockstep volume create"));
        alpha.run("lockstep volume mount db /srv/db --mkfs ext4\n" + COMMIT);
        assertRejected("held by alpha", bravo, "lockstep volume mount db /srv/db");
        assertRejected("busy", alpha, "cd /srv/db; lockstep volume unmount db");
        bravo.eventually(GUIDE.get("lockstep volume list") + " | grep -E '3/3 +alpha +1 +- +alpha '");
        awaitCommits(alpha);
    }

    @Test
    @Order(2)
    void snapshots_and_backups_are_mounted_read_only() {
        String read = "sqlite3 'file:%s/shop.db?immutable=1' .tables | grep orders; lockstep volume unmount %1$s";
        alpha.run("echo cached >/srv/db/unflushed");
        bravo.run(GUIDE.get("lockstep snapshot create") + "\ngrep cached /mnt/before/unflushed");
        assertRejected("Read-only", bravo, "touch /mnt/before/new");
        bravo.run(read.formatted("/mnt/before") + "; lockstep volume map db@before");
        assertRejected("volume unmap db@before", bravo, "lockstep volume mount db@before /mnt/before");
        bravo.run("lockstep volume unmap db@before");
        // Without a freeze, only the journal has this file.
        alpha.run("echo logged >/srv/db/flushed; sync /srv/db/flushed");
        bravo.run("lockstep backup run --volume db --repo /var/lib/lockstep/backups");
        bravo.run("systemd-run -u old -p Type=notify " + GUIDE.get("lockstep backup serve"));
        bravo.run(GUIDE.get("lockstep volume mount 'nbd") + "\ngrep logged /mnt/old/flushed\n"
                + read.formatted("/mnt/old"));
        bravo.run("systemctl stop old");
        awaitCommits(alpha);
    }

    @Test
    @Order(3)
    void only_an_empty_volume_is_formatted_and_xfs_grows_and_is_trimmed() {
        String device = alpha.run("lockstep volume create logs 512M >&2; lockstep volume map logs");
        alpha.run("echo data | dd of=%s bs=1M seek=300 conv=fsync".formatted(device));
        assertRejected(
                "still in use", alpha, "cp -a %s /dev/xvda; lockstep volume unmap logs 3</dev/xvda".formatted(device));
        String mount = "lockstep volume mount logs /srv/logs --mkfs xfs";
        assertRejected("has data", alpha, mount);
        alpha.run("blkdiscard %s; %s".formatted(device, mount));
        bravo.run(GUIDE.get("lockstep volume resize").replace("db", "logs"));
        alpha.run("(($(df -m --output=size /srv/logs | tail -n 1) > 1900))");
        String used = "$(du -m /var/lib/lockstep/pool/logs@*/disk.raw | cut -f1)";
        String full =
                alpha.run("head -c 8M /dev/urandom >/srv/logs/big; sync -f /srv/logs; rm /srv/logs/big; echo " + used);
        alpha.eventually("sync -f /srv/logs; fstrim /srv/logs; ((%s < %s - 4))".formatted(used, full));
        alpha.run("echo cached >/srv/logs/frozen; " + START_DURING_FREEZE);
        alpha.run("while systemctl is-active -q freeze; do sleep 0.1; done");
        alpha.run("echo cached >/srv/logs/last; lockstep volume unmount logs --force; %s; grep cached /srv/logs/last"
                .formatted(mount));
        alpha.run("umount /srv/logs; lockstep volume delete logs");
    }

    @Test
    @Order(4)
    void commits_continue_through_an_upgrade_a_failover_and_an_outage() {
        alpha.run("dpkg -i dist/lockstep_*.deb; systemctl restart lockstep@cluster");
        awaitCommits(alpha);
        alpha.eventually("lockstep volume list | grep -E '3/3 +alpha '");
        alpha.run("systemctl kill -s STOP lockstep@cluster");
        bravo.eventually("lockstep volume list | grep -E '2/3 +(bravo|charlie) '");
        alpha.run("systemctl kill -s KILL lockstep@cluster");
        awaitCommits(alpha);
        all().forEach(host -> host.run("systemctl kill -s KILL lockstep@cluster"));
        awaitCommits(alpha);
    }

    @Test
    @Order(5)
    void commits_continue_through_a_move() {
        alpha.eventually("lockstep volume status db --wait; lockstep volume set db --replicas 2");
        alpha.run(
                "lockstep volume move db \"$(lockstep volume list | awk 'END { print $NF }')\"; lockstep volume set db --replicas 3");
        awaitCommits(alpha);
    }

    @Test
    @Order(6)
    void another_host_has_every_commit_after_a_power_cut() {
        alpha.run(FREE_LOOP_DEVICES);
        alpha.cutPower();
        bravo.eventually(GUIDE.get("lockstep mount db /srv/db --force"));
        assertAllCommits(bravo);
        alpha.powerOn();
        bravo.run("lockstep cluster status --wait");
    }

    @Test
    @Order(7)
    void the_mount_of_a_host_that_returns_cannot_write() {
        bravo.run("systemctl stop lockstep@cluster");
        alpha.run("lockstep volume mount db /srv/db --force; echo new >/srv/db/alpha; " + GUIDE.get("umount"));
        bravo.run("systemctl start lockstep@cluster");
        assertRejected("/srv/db/bravo", bravo, "echo old | dd of=/srv/db/bravo conv=fsync");
        bravo.run(GUIDE.get("lockstep unmount /srv/db"));
    }

    @Test
    @Order(8)
    void the_package_of_the_csi_driver_provides_its_service() {
        Guide guide = Guide.read("csi");
        charlie.run(guide.get("apt-get install") + "\n" + guide.get("systemctl enable"));
        charlie.run("cd /var/lib/kubelet; test -S plugins/csi.lockstep.dev/csi.sock; test -S plugins_registry/*.sock");
        charlie.run("systemctl stop lockstep@cluster; ! systemctl is-active lockstep-csi");
        charlie.run("systemctl start lockstep@cluster");
        charlie.eventually("systemctl is-active lockstep-csi && lockstep cluster status --wait");
        charlie.run("test -f %s/kubernetes.yaml; dpkg -r lockstep-csi".formatted(guide.get("/usr/share")));
        charlie.run("test ! -e /var/lib/kubelet/plugins/csi.lockstep.dev/csi.sock");
    }

    @Test
    @Order(9)
    void fstab_mounts_after_a_reboot_and_a_unit_after_a_crash_of_the_mount_server() {
        alpha.run("echo '%s' >>/etc/fstab; systemctl daemon-reload; mount /srv/db".formatted(GUIDE.get("db /srv/db")));
        alpha.run("mount -o remount,noatime /srv/db; lockstep cluster status --wait; echo cached >/srv/db/last");
        alpha.reboot().run();
        alpha.eventually("systemctl is-active srv-db.mount");
        alpha.run("grep new /srv/db/alpha; grep cached /srv/db/last; systemctl kill -s KILL lockstep-mounts");
        alpha.eventually("(lockstep cluster status || :) | grep 'device has failed'");
        alpha.run("""
                sed -i /lockstep/d /etc/fstab
                echo '[Mount]' Where=/srv/db %s | tr ' ' '\\n' >/etc/systemd/system/srv-db.mount
                systemctl daemon-reload; systemctl restart srv-db.mount""".formatted(Stream.of("What=", "Type=", "Options=", "TimeoutSec=")
                .map(GUIDE::get)
                .collect(Collectors.joining(" "))));
        assertAllCommits(alpha);
        alpha.run("systemctl stop lockstep-mounts");
        assertRejected("not permitted", alpha, "touch /srv/db/stray");
        alpha.run(GUIDE.get("lockstep unmount /srv/db") + "; rmdir /srv/db");
        bravo.run("e2fsck -fn \"$(%s)\"; %s".formatted(GUIDE.get("lockstep map db"), GUIDE.get("lockstep unmap db")));
    }
}
