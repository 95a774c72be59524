package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Stages;
import dev.lockstep.it.Transcript;
import dev.lockstep.it.guest.CounterGuest;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.List;
import java.util.function.Consumer;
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
import tools.jackson.databind.JsonNode;

/// Installs the package on three [Hosts], and carries out `docs/install.md`, `docs/upgrade.md` and `docs/ha-vm.md`
/// under systemd and
/// libvirt. The guest is a [CounterGuest].
///
/// The tests are [Stages]. From the fifth on, each begins and ends with the guest on `alpha`.
/// With `-Dlockstep.hosts=DIR` the hosts stay up and `dist/` is used as it is, so that stages can be run one at a time.
@NeedsRoot
@Isolated("boots an emulated guest")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
class SystemIT {

    private static final Guide INSTALL = Guide.read("install").and("upgrade");
    private static final Guide HA_VM = Guide.read("ha-vm");
    private static final String PAIR_FILE = "/etc/lockstep/vm1.pair";
    private static final String FENCE_LOG = "/var/lib/lockstep/fenced";
    private static final String MAIN_PID = "systemctl show -P MainPID lockstep@vm1";

    /// Stands in for the power controllers. It logs each request to power a host off in [#FENCE_LOG], and cuts no
    /// power.
    private static final String IPMITOOL = """
        #!/bin/sh
        host=${4%-bmc}
        case $* in
          *'power off') echo "$host" >>/var/lib/lockstep/fenced ;;
          *) [ -e "/share/$host.on" ] && echo 'Chassis Power is on' || echo 'Chassis Power is off' ;;
        esac""";

    @SuppressWarnings("NullAway.Init")
    private Hosts hosts;

    @SuppressWarnings("NullAway.Init")
    private Host alpha;

    @SuppressWarnings("NullAway.Init")
    private Host bravo;

    @RegisterExtension
    final Stages stages = new Stages(() -> onBoth(host ->
            System.out.println(host.attempt("journalctl -n 80 -u 'lockstep*' -u 'libvirt*'; lockstep colo status vm1")
                    .output())));

    @BeforeAll
    void build_and_boot(@TempDir Path temporary) {
        hosts = Hosts.withPackage(temporary, "alpha", "bravo", "witness");
        alpha = hosts.get("alpha");
        bravo = hosts.get("bravo");
        onBoth(host -> host.run("test -e .ssh/id_ed25519 || " + HA_VM.get("ssh-keygen")));
        onBoth(host -> peerOf(host)
                .run("mkdir -p .ssh; echo '%s' >>.ssh/authorized_keys"
                        .formatted(host.run("cat " + HA_VM.get("/root/.ssh/id_ed25519.pub")))));
        onBoth(host -> host.run(forHost(host, HA_VM.get("ssh -o"))));
    }

    @AfterAll
    void removeHosts() {
        hosts.close();
    }

    @Test
    @Order(1)
    void a_server_is_installed_and_removed() {
        Host host = hosts.get("witness");
        // A shutdown stops and continues every process, and the rig must still reap a command.
        host.run("(until ps -o stat= $$ | grep -q T; do :; done; kill -CONT $$) & kill -STOP $$");
        host.run("! command -v java");
        Transcript.assertPrints("...\n" + INSTALL.get("4. Verify"), host.run(INSTALL.get("apt-get install")));
        Transcript.assertPrints("...\n" + INSTALL.get("1073741824"), host.run(INSTALL.get("runuser")));
        assertEquals("lockstep-clients 660", host.run("stat -c '%G %a' /run/lockstep/disk.sock"));
        assertEquals("", host.run("""
            find /usr/share/doc/lockstep -name '*.md' | while read -r page; do
              for link in $(grep -oP '\\]\\(\\K[^#):\\s]+(?=[#)])' "$page"); do [ -e "${page%/*}/$link" ] || echo "$page: $link"; done
            done"""));
        host.run("test -e /usr/share/man/man1/lockstep-colo-failover.1.gz");

        // A short period shows both sides of the watchdog: it spares a running server, and restarts a frozen one.
        host.run("""
            mkdir /run/systemd/system/lockstep@disk.service.d
            printf '[Service]\\nWatchdogSec=4\\n' >/run/systemd/system/lockstep@disk.service.d/watchdog.conf
            systemctl daemon-reload; systemctl restart lockstep@disk""");
        host.eventually("""
            show() { systemctl show -P $1 lockstep@disk; }
            (( $(show WatchdogTimestampMonotonic) > $(show ActiveEnterTimestampMonotonic) + 4500000 && $(show NRestarts) == 0 ))""");
        host.run("systemctl kill --signal=STOP lockstep@disk");
        host.eventually("test $(systemctl show -P NRestarts lockstep@disk) = 1; systemctl is-active lockstep@disk");

        host.run(
                "rm -r /etc/lockstep/disk.conf /var/lib/lockstep/disk.qcow2 /run/systemd/system/lockstep@disk.service.d");
        host.run(INSTALL.get("apt-get purge"));
        assertEquals("", host.run("find /etc /run /usr /var/lib -xdev -name '*lockstep*' ! -path '/run/systemd/*'"));
        assertEquals("", host.run("grep lockstep /etc/passwd /etc/group || pgrep java || :"));
    }

    @Test
    @Order(2)
    void a_pair_of_the_previous_release_is_upgraded_under_its_guest() {
        // The release's program, unit and maintainer scripts, with the Java runtime that has just been built.
        hosts.build("""
            release=$(dirname "$(it/rigs/released %s)")
            cd "$share"; rm -rf old; dpkg-deb -R dist/lockstep_*.deb old
            home=old/usr/lib/lockstep
            rm -r $home/cli/target/* old/usr/{libexec,share/polkit-1,lib/systemd/system/*}
            cp -a "$release"/cli/target/{lockstep.jar,lib,native} $home/cli/target
            cp -r "$release"/cli/src/build $home/cli/src
            cp "$release"/lockstep $home
            cp "$release"/packaging/lockstep@.service old/usr/lib/systemd/system
            cp "$release"/packaging/{postinst,prerm,postrm} old/DEBIAN
            sed -i 's/^Version: .*/Version: 0.1.99/' old/DEBIAN/control
            dpkg-deb -Znone --root-owner-group -b old old.deb; rm -r old""".formatted(Releases.PREVIOUS));
        onBoth(host -> host.run("apt-get install -y /share/old.deb"));
        startPlainPair();
        alpha.eventually("lockstep colo failover vm1");
        alpha.run(INSTALL.get("lockstep colo status --wait"));
        alpha.run(HA_VM.get("lockstep img convert"));
        alpha.run("systemd-run --collect --unit guest qemu-system-x86_64 -nodefaults -display none -m 16 "
                + HA_VM.get("-blockdev"));
        assertGuestRuns(alpha, 1);

        for (Host host : List.of(bravo, alpha)) {
            String before = host.run(MAIN_PID);
            host.run(INSTALL.get("apt-get install").lines().findFirst().orElseThrow());
            assertEquals(before, host.run(MAIN_PID));
            host.run("systemctl restart lockstep@vm1");
            host.run(INSTALL.get("lockstep colo status --wait"));
            if (host.equals(bravo)) {
                alpha.run(INSTALL.get("lockstep colo switchover"));
            }
            assertGuestRuns(alpha, 1);
        }
        alpha.run("systemctl stop guest");
        bravo.run("lockstep colo verify vm1");
        removePair();
    }

    @Test
    @Order(3)
    void a_pair_is_set_up() {
        onBoth(host ->
                host.run(INSTALL.get("apt-get install").lines().findFirst().orElseThrow()));
        startPlainPair();
        alpha.run(INSTALL.get("lockstep colo promote"));
        assertTrue(alpha.run(INSTALL.get("lockstep colo status --wait")).startsWith("vm1: primary, running"));
        removePair();
    }

    @Test
    @Order(4)
    void a_highly_available_guest_is_set_up() throws IOException {
        int number = 11;
        for (Host host : all()) {
            host.run(HA_VM.get("apt-get install"));
            String own = HA_VM.get("ETCD_NAME")
                    .replace("NAME=alpha", "NAME=" + host.name())
                    .replace("URLS=http://10.0.0.11", "URLS=http://10.0.0." + number++);
            Files.writeString(host.file(HA_VM.get("/etc/default/etcd")), own + "\n");
            host.run(HA_VM.get("systemctl restart --no-block"));
        }
        all().forEach(host -> host.eventually(HA_VM.get("etcdctl")));

        // The rig provides the volume in place of lvcreate.
        alpha.run(HA_VM.get("lockstep colo init"));
        onBoth(host -> host.run(HA_VM.get("usermod")));
        alpha.run(HA_VM.get("lockstep colo promote"));
        alpha.run(HA_VM.get("lockstep img convert"));
        for (Host host : List.of(alpha, bravo)) {
            Files.writeString(host.file("root/vm1.xml"), CounterGuest.domain(HA_VM.get("<disk")));
            host.run("virsh define vm1.xml");
            host.run(HA_VM.get("mkdir -p /etc/libvirt"));
            Files.writeString(host.file("usr/local/bin/ipmitool"), IPMITOOL + "\n");
            Files.writeString(
                    host.file(HA_VM.get("/etc/lockstep/fence-peer")), forHost(host, HA_VM.get("#!/bin/sh")) + "\n");
            host.run("chmod +x /usr/local/bin/ipmitool /etc/lockstep/fence-peer");
            Files.writeString(host.file(PAIR_FILE), HA_VM.get("fence =") + "\n", StandardOpenOption.APPEND);
        }
        alpha.run(HA_VM.get("virsh start"));
        assertGuestRuns(alpha, 1);
        for (Host host : List.of(bravo, alpha)) {
            host.run(HA_VM.get("systemctl restart lockstep"));
            host.run(HA_VM.get("lockstep colo status --wait"));
        }
        assertProtected(alpha, 1);
        onBoth(host -> assertEquals("", host.run("""
            runuser -u libvirt-qemu -- find /etc/lockstep /var/lib/lockstep -name '*.psk' -readable -o -writable 2>/dev/null || :""")));
    }

    @Test
    @Order(5)
    void the_guest_migrates_and_cannot_be_started_twice() {
        int boots = counters(alpha).boots();
        for (Host source : List.of(alpha, bravo)) {
            Host destination = peerOf(source);
            source.run(forHost(source, HA_VM.get("virsh migrate")));
            assertProtected(destination, boots);
            String errors = source.attempt("virsh start vm1").errors();
            assertTrue(errors.contains("it is running on " + destination.name()), errors);
        }
        assertProtected(alpha, boots);
    }

    @Test
    @Order(6)
    void the_guest_outlives_a_crash_of_its_node() {
        int boots = counters(alpha).boots();
        String before = alpha.run(MAIN_PID);
        alpha.run("systemctl kill --signal=KILL lockstep@vm1");
        alpha.eventually("test $(%s) != %s; systemctl is-active lockstep@vm1".formatted(MAIN_PID, before));
        assertProtected(alpha, boots);
    }

    @Test
    @SoakOnly
    @Order(7)
    void a_guest_that_was_shut_down_is_not_started_by_a_handover() {
        int boots = counters(alpha).boots();
        alpha.run("virsh shutdown vm1");
        alpha.eventually("test \"$(virsh domstate vm1)\" = 'shut off'");
        alpha.run("systemctl restart lockstep@vm1");
        awaitStatus(bravo, "primary running available on-promote succeeded");
        awaitStatus(alpha, "secondary running available");
        assertEquals("shut off", bravo.run("virsh domstate vm1"));
        alpha.run("virsh start vm1");
        assertProtected(alpha, boots + 1);
    }

    @Test
    @Order(8)
    void the_guest_outlives_a_reboot_of_the_other_host() {
        int boots = counters(alpha).boots();
        bravo.reboot().run();
        assertProtected(alpha, boots);
    }

    @Test
    @Order(9)
    void a_reboot_of_its_host_shuts_the_guest_down_and_fences_nothing() {
        CounterGuest before = counters(alpha);
        alpha.reboot().run();
        awaitStatus(bravo, "primary running available on-promote succeeded");
        assertStartsAfterShutdown(before);
    }

    @Test
    @SoakOnly
    @Order(10)
    void both_hosts_are_rebooted() {
        CounterGuest before = counters(alpha);
        List.of(alpha.reboot(), bravo.reboot()).forEach(Runnable::run);
        onBoth(host -> awaitStatus(host, "\\w+ running available.*"));
        assertStartsAfterShutdown(before);
    }

    @Test
    @Order(11)
    void the_timer_backs_the_primary_up() {
        Guide backup = Guide.read("backup");
        int boots = counters(alpha).boots();
        onBoth(host -> host.run("""
            cp /usr/share/doc/lockstep/examples/lockstep-backup@.* /etc/systemd/system
            cp /usr/share/doc/lockstep/examples/vm1.backup /etc/lockstep
            mkdir -p /run/systemd/system/lockstep-backup@vm1.timer.d
            printf '[Timer]\\nOnActiveSec=0\\nAccuracySec=1ms\\nRandomizedDelaySec=0\\n' >/run/systemd/system/lockstep-backup@vm1.timer.d/now.conf
            """ + backup.get("runuser -u lockstep") + "\n" + backup.get("systemctl enable")));
        onBoth(host -> {
            String show = "$(systemctl show -P %s lockstep-backup@vm1)";
            host.eventually("test %s != 0".formatted(show.formatted("InactiveEnterTimestampMonotonic")));
            assertEquals("success", host.run("echo " + show.formatted("Result")));
            host.run("systemctl disable --now lockstep-backup@vm1.timer");
        });
        alpha.run("""
            source /etc/lockstep/vm1.backup
            lockstep backup verify --repo $REPO
            lockstep img convert -O raw $(ls $REPO/*.qcow2 | tail -1) restored.raw
            cmp -n 512 restored.raw /share/guest.raw""");
        assertProtected(alpha, boots);
    }

    @Test
    @Order(12)
    void the_survivor_fences_a_host_that_lost_power_and_starts_the_guest() {
        int boots = counters(alpha).boots();
        awaitStatus(bravo, "secondary running available");
        alpha.cutPower();
        awaitStatus(bravo, "primary degraded available on-promote succeeded");
        assertEquals("running", bravo.run(HA_VM.get("virsh domstate")));
        assertGuestRuns(bravo, boots + 1);
        assertEquals("alpha", bravo.run("sort -u %1$s; rm %1$s".formatted(FENCE_LOG)));
        alpha.powerOn();
        assertProtected(bravo, boots + 1);
        bravo.run(forHost(bravo, HA_VM.get("virsh migrate")));
        assertProtected(alpha, boots + 1);
    }

    @Test
    @Order(13)
    void a_floating_address_follows_the_primary() throws IOException {
        int boots = counters(alpha).boots();
        for (Host host : List.of(bravo, alpha)) {
            host.run(HA_VM.get("cp /usr/share/doc") + "; sed -i '/^on-/d; /^primary-follows/d' " + PAIR_FILE);
            Files.writeString(
                    host.file(PAIR_FILE), HA_VM.get("on-promote = systemctl") + "\n", StandardOpenOption.APPEND);
            host.run("systemctl restart lockstep@vm1; lockstep colo status --wait vm1");
        }
        String hasAddress = "ip address show eth0 | grep 10.0.0.100/";
        bravo.eventually(hasAddress);
        bravo.run("lockstep colo switchover vm1");
        alpha.eventually(hasAddress);
        bravo.eventually("! " + hasAddress);
        assertProtected(alpha, boots);
        for (String command : List.of(
                "systemctl --no-ask-password restart etcd",
                "systemd-run --no-ask-password --unit lockstep-hook-new true",
                "systemd-run --no-ask-password --unit lockstep-hook-libvirt@new true")) {
            assertNotEquals(
                    0, alpha.attempt("runuser -u lockstep -- " + command).exit(), command);
        }
    }

    /// Runs the steps of `install.md` that come before the first promotion.
    private void startPlainPair() {
        alpha.run(INSTALL.get("lockstep colo init"));
        alpha.run(INSTALL.get("scp -p /etc"));
        onBoth(host -> host.run(INSTALL.get("systemctl enable")));
    }

    private void removePair() {
        onBoth(host -> host.run("systemctl disable lockstep@vm1; systemctl stop --no-block lockstep@vm1"));
        onBoth(host -> host.run("""
            systemctl stop lockstep@vm1
            test $(systemctl show -P Result lockstep@vm1) = success
            rm -r /etc/lockstep/* /var/lib/lockstep/*
            dd if=/dev/zero of=/dev/vg0/vm1 bs=1M count=1 conv=fsync status=none"""));
    }

    /// Checks that the guest is off after a clean shutdown, and starts it on `alpha`.
    private void assertStartsAfterShutdown(CounterGuest before) {
        onBoth(host -> assertEquals("shut off", host.run("virsh domstate vm1")));
        assertEquals(before.shutdowns() + 1, counters(alpha).shutdowns());
        alpha.run("virsh start vm1");
        assertProtected(alpha, before.boots() + 1);
    }

    /// Checks that the guest runs only on this host, which is the primary of a running pair, and that no host was
    /// fenced.
    private void assertProtected(Host host, int boots) {
        assertGuestRuns(host, boots);
        awaitStatus(host, "primary running available.*");
        assertGuestRuns(peerOf(host), boots);
        assertEquals("running", host.run("virsh domstate vm1"));
        assertEquals("shut off", peerOf(host).run("virsh domstate vm1"));
        onBoth(each -> each.run("test ! -e " + FENCE_LOG));
    }

    /// Waits until the guest's writes reach a host's disk, and checks its counters.
    private static void assertGuestRuns(Host host, int boots) {
        host.eventually("(( $(od -An -j516 -N4 -td4 /dev/vg0/vm1) > %d ))"
                .formatted(counters(host).writes() + 1));
        CounterGuest now = counters(host);
        assertEquals(0, now.faults(), "failed requests, lost writes or writes of a second instance");
        assertEquals(boots, now.boots(), "boots of the guest");
    }

    private static CounterGuest counters(Host host) {
        return CounterGuest.read(host, "/dev/vg0/vm1");
    }

    /// Waits until a node's role, state, arbiter and hook match a pattern. The status page is polled, because each
    /// `colo status` starts a JVM.
    private static void awaitStatus(Host host, String pattern) {
        await().atMost(Host.TIMEOUT)
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(400))
                .untilAsserted(() -> {
                    String response = host.run(
                            "exec 3<>/dev/tcp/127.0.0.1/10822; printf 'GET /status.json HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3");
                    JsonNode pair = Json.parse(response.substring(Math.max(0, response.indexOf('{'))))
                            .path("pair");
                    String status = Stream.of("/role", "/state", "/arbiter", "/hook/name", "/hook/result")
                            .map(key -> pair.at(key).asString(""))
                            .collect(Collectors.joining(" "));
                    assertTrue(status.strip().matches(pattern), response);
                });
    }

    /// Swaps the host names in a command that the guide gives for `alpha`.
    private String forHost(Host host, String command) {
        return command.replace("bravo", peerOf(host).name());
    }

    private Host peerOf(Host host) {
        return host.equals(alpha) ? bravo : alpha;
    }

    private void onBoth(Consumer<Host> action) {
        List.of(alpha, bravo).forEach(action);
    }

    private List<Host> all() {
        return List.of(alpha, bravo, hosts.get("witness"));
    }
}
