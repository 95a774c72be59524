package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// `lockstep status` and `lockstep monitor` with real servers, and a script in place of sendmail.
class HostAlarmIT {
    @TempDir
    private Path directory;

    private String[] words(String command) {
        return command.replace("@", directory + "/").split(" ", -1);
    }

    /// Configures a service, and starts its command.
    private Lockstep service(String name, String command) throws IOException {
        Files.writeString(directory.resolve(name + ".conf"), "COMMAND=" + String.join(" ", words(command)));
        return Lockstep.start(words(command));
    }

    private List<String> awaitSubjects(int count) {
        Path mails = directory.resolve("mails");
        return await().atMost(Duration.ofMinutes(1))
                .until(
                        () -> Files.readAllLines(mails).stream()
                                .filter(line -> line.startsWith("Subject: "))
                                .map(line -> line.replaceFirst("Subject: Lockstep (\\w+) on \\S+", "$1"))
                                .toList(),
                        subjects -> subjects.size() >= count);
    }

    @Test
    @Slow
    void a_lost_child_and_its_return_are_mailed_once() throws IOException, InterruptedException {
        Path sendmail = Files.writeString(
                directory.resolve("sendmail"), "#!/bin/sh\n{ echo \"$*\"; cat; } >>%s/mails\n".formatted(directory));
        Files.setPosixFilePermissions(sendmail, PosixFilePermissions.fromString("rwx------"));
        Files.createFile(directory.resolve("mails"));
        Files.writeString(
                directory.resolve("monitor.options"), "mail = ops@example.org\ninterval = 0.1\nstate = " + directory);
        Map<String, String> host =
                Map.of("LOCKSTEP_CONFIG_DIR", directory.toString(), "PATH", directory + ":" + System.getenv("PATH"));
        for (String image : List.of("a.raw", "b.raw", "c.raw")) {
            Files.write(directory.resolve(image), new byte[1 << 20]);
        }
        String child = "nbd -t -e 0 -f raw -k @c.sock @c.raw";
        try (Lockstep first = Lockstep.start(words(child));
                Lockstep _ = service(
                        "db",
                        "nbd -t -f raw -k @db.sock --monitor unix:@db.mon quorum:2/3:@a.raw:@b.raw:nbd+unix:///?socket=@c.sock")) {
            assertTrue(Lockstep.run(host, "status").expectSuccess().output().contains("3 of 3 children healthy"));
            first.kill9();
            Process monitor = Lockstep.launch(directory.resolve("log"), host, "monitor");
            try {
                assertEquals(List.of("problem quorum db"), awaitSubjects(1));
                monitor.destroy();
                monitor.waitFor();
                monitor = Lockstep.launch(directory.resolve("log"), host, "monitor");
                Peer.Result status = Lockstep.run(host, "status");
                assertEquals(2, status.exit());
                assertTrue(
                        status.output().matches("(?s).*2 of 3 children healthy.*quorum db: .*c.sock.*"),
                        status.output());
                try (Lockstep _ = Lockstep.start(words(child))) {
                    assertEquals(List.of("problem quorum db", "recovery quorum db"), awaitSubjects(2));
                }
            } finally {
                monitor.destroyForcibly().waitFor();
            }
        }
        assertEquals(
                "-i -- ops@example.org",
                Files.readAllLines(directory.resolve("mails")).getFirst());
    }

    @Test
    @NeedsRoot
    void a_device_that_waits_for_its_server_needs_attention() throws IOException {
        Map<String, String> host = Map.of(
                "LOCKSTEP_CONFIG_DIR",
                Files.createDirectory(directory.resolve("host")).toString());
        Files.write(directory.resolve("a.raw"), new byte[1 << 20]);
        try (Lockstep export = Lockstep.start(words("nbd -t -e 0 -f raw -k @a.sock @a.raw"));
                Lockstep _ = Lockstep.start(host, "cluster", "serve-mounts")) {
            String device = Lockstep.run(host, "map", export.uri())
                    .expectSuccess()
                    .output()
                    .strip();
            try {
                String healthy = Lockstep.run(host, "status").expectSuccess().output();
                assertTrue(healthy.contains(device), healthy);
                export.kill9();
                Peer.Result status = await().atMost(Duration.ofSeconds(30))
                        .until(() -> Lockstep.run(host, "status"), result -> result.exit() == 2);
                assertTrue(status.output().matches("(?s).*mount +attention +waiting.*a.sock.*"), status.output());
            } finally {
                Lockstep.run(host, "unmap", "--force", device);
            }
        }
    }

    @Test
    @NeedsRoot
    void the_packaged_monitor_watches_every_kind_of_service() {
        try (Hosts hosts = Hosts.withPackage(directory, "alpha")) {
            Host host = hosts.get("alpha");
            host.run("dpkg -i dist/lockstep_*.deb; systemctl is-active lockstep-monitor");
            assertTrue(host.attempt("lockstep monitor --test")
                    .expectErrorLine()
                    .contains("install a mail transfer agent"));
            host.run("""
                printf '#!/bin/sh\\ncat >>/var/mail/root\\n' >/usr/sbin/sendmail; chmod +x /usr/sbin/sendmail
                lockstep monitor --test; grep 'Subject: Lockstep test on alpha' /var/mail/root
                cd /usr/share/doc/lockstep/examples
                cp lockstep-backup@.* /etc/systemd/system
                cp {agent,hub,pair}.conf replicas.hub vm1.backup /etc/lockstep
                echo "qemu:$(printf %064d 7)" >/etc/lockstep/keys.psk
                sed s/HUB:/127.0.0.1:/ vm2.agent >/etc/lockstep/vm2.agent
                sed 's/10809/10820/; s/ A:/ 127.0.0.1:/; s/ B:/ 127.0.0.2:/' vm1.pair >/etc/lockstep/vm1.pair
                sed s/vm1.pair/peer.pair/ pair.conf >/etc/lockstep/peer.conf
                sed 's/10809/10820/; s/ A:/ 127.0.0.2:/; s/ B:/ 127.0.0.1:/; s,lockstep/vm1,lockstep/peer,' vm1.pair >/etc/lockstep/peer.pair
                runuser -u lockstep -- truncate -s 4M /var/lib/lockstep/{vm1,vm2,peer}.raw
                runuser -u lockstep -- lockstep backup init --repo /var/lib/lockstep/backups/vm1
                systemctl start lockstep@{hub,agent,pair,peer} lockstep-backup@vm1.timer""");
            host.eventually("lockstep colo promote vm1");
            host.eventually("lockstep status");
            String healthy = host.run("systemctl start lockstep-backup@vm1; lockstep status");
            assertTrue(
                    healthy.matches("(?s).*agent +ok +protected.*1 of 1 machines.*primary, running.*last at .*"),
                    healthy);

            // systemd forgets a failure at a reboot, as it does with reset-failed.
            String broken = host.run("""
                systemctl stop lockstep@{hub,peer}
                rm -r /var/lib/lockstep/backups; systemctl start lockstep-backup@vm1 || systemctl reset-failed
                echo 'none /srv/db lockstep _netdev,nofail,noauto,x-systemd.mount-timeout=1' >>/etc/fstab
                systemctl daemon-reload; systemctl start srv-db.mount || :
                lockstep status || test $? = 2""");
            for (String problem : List.of(
                    "agent vm2: replication is in the state away",
                    "hub hub: it does not run; run `systemctl enable --now lockstep@hub.service`",
                    "pair vm1: primary, degraded",
                    "backup vm1: the last run has failed",
                    "mount /srv/db: it could not be mounted")) {
                assertTrue(broken.contains(problem), broken);
            }

            // An upgrade restarts the monitor, which then uses no older release.
            host.run("echo 'interval = 0.5' >/etc/lockstep/monitor.options; dpkg -i dist/lockstep_*.deb");
            host.eventually("grep 'hub hub: it does not run' /var/mail/root");
            host.run("""
                journalctl -u lockstep-monitor | grep 'hub hub: it does not run'
                grep -F "$(</usr/lib/lockstep/release)/" /proc/$(systemctl show -P MainPID lockstep-monitor)/cmdline
                systemctl start lockstep@{hub,peer}""");
            host.eventually(
                    "grep 'agent vm2: resolved' /var/mail/root; grep 'resolved.*degraded\\|resolved.*syncing' /var/mail/root");
            host.run("""
                systemctl disable --now lockstep-monitor; dpkg -i dist/lockstep_*.deb
                if systemctl is-active lockstep-monitor; then false; fi
                systemctl enable --now lockstep-monitor; dpkg --purge lockstep""");
            assertEquals("", host.run("find /etc /var/lib -name 'lockstep-monitor*'; pgrep java || :"));
        }
    }
}
