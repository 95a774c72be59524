package dev.lockstep.it.guest;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;

/// The import of a [UefiGuest], and changes of its definition and firmware state, as `docs/guests.md` describes them.
///
/// Each scenario begins and ends with all hosts online and the guest `vm1` running, and checks the data inside it.
record GuestStateScenarios(List<Host> hosts, UefiGuest guest) {
    private static final Guide GUIDE = Guide.read("guests");
    private static final String RUNS = "test -e /run/libvirt/qemu/vm1.pid";
    private static final String VARIABLES = "/var/lib/libvirt/qemu/nvram/vm1_VARS.fd";

    /// It applies until the next boot.
    static final String NO_MIGRATION_AT_SHUTDOWN = "systemctl stop lockstep-migrate";

    private static final String SNAPSHOT = "virsh snapshot-create-as vm1 --disk-only --diskspec vdb,snapshot=no"
            + " --diskspec vda,file=" + UefiGuest.IMAGES + "/overlay-$RANDOM.qcow2";

    /// Runs the guide's four commands on hosts that have the packages. The guest is running on the first one.
    void followGuide() {
        Host alpha = hosts.getFirst();
        String join = ClusterGuestStages.joinCommand(alpha.run(GUIDE.get("lockstep cluster init")));
        othersThan(alpha).forEach(host -> host.run(join));
        guest.awaitBoot(alpha);
        guest.write(alpha, "before");
        String boot = guest.bootId(alpha);
        interruptImport(alpha);

        Peer.Result result = alpha.attempt(GUIDE.get("lockstep guest import")).expectSuccess();
        assertEquals("vm1: running on alpha", result.output().strip());
        assertContains(result.errors(), "deleted the unused volume vm1-vdb");
        assertContains(alpha.run(GUIDE.get("lockstep guest list")), "vm1-nvram", "vm1-tpm", "vm1-vda", "vm1-vdb");
        alpha.run("virsh domblklist vm1 | grep -E 'sda +tools-[0-9a-f]{8}.iso/unchanged'");
        alpha.run("cd %s; test -s vm1-a.qcow2; test -s vm1-b.raw".formatted(UefiGuest.IMAGES));
        alpha.run("(( $(du -sm /var/lib/lockstep/pool/vm1-vda@* | cut -f1) < 16 ))");
        guest.assertHas(alpha, "before");
        assertEquals(boot, guest.bootId(alpha));
        guest.run(alpha, "uefi-variable switched");
        // The write may have completed without this replica.
        alpha.eventually("grep -qa switched /var/lib/lockstep/pool/vm1-nvram@*/disk.raw");
        alpha.run("test ! -e %1$s; test -s %1$s.replaced; ! grep -qa switched %1$s.replaced".formatted(VARIABLES));
        guest.run(alpha, "uefi-variable before");
        assertEquals("ok", repeatSwitchWithoutLibvirt(alpha));

        alpha.run(GUIDE.get("lockstep guest add vm1 --restart-after").replace("10", "5"));
        assertTrue(alpha.run("lockstep guest add vm1 --json").matches("(?s).*\"restartAfterSeconds\" *: *5\\b.*"));
    }

    /// Returns the helper's reply to a switch of UEFI variables that is already complete.
    private static String repeatSwitchWithoutLibvirt(Host host) {
        return host.run("""
            file=%s uuid=$(virsh -q domuuid vm1)
            mkdir -p down; ln -sf /bin/false down/virsh
            printf '%%s\\n' "switch-nvram $uuid" $file vm1-nvram /run/lockstep/cluster.sock |
              PATH=$PWD/down:$PATH /usr/libexec/lockstep/guest-helper""".formatted(VARIABLES));
    }

    /// Kills an import when it has switched the first disk, and has begun to copy the second.
    private void interruptImport(Host host) {
        Peer.Result killed = host.attempt("""
            mkdir -p wrapper; cat >wrapper/virsh <<'END'
            #!/bin/bash
            /usr/bin/virsh "$@" || exit
            [[ $* != *blockcopy*vdb* ]] || kill -KILL $(cat /root/import.pid)
            END
            chmod +x wrapper/virsh
            PATH=$PWD/wrapper:$PATH bash -c 'echo $$ >import.pid; exec lockstep guest import vm1'""");
        assertEquals(137, killed.exit(), killed::toString);
        guest.assertHas(host, "before");
    }

    /// Attaches a volume, changes the firmware state, and cuts the host's power. One other host lacks the ISO.
    void failOverAfterChanges() throws IOException {
        Host dead = host();
        Host heir = othersThan(dead).getLast();
        Host unfit = othersThan(dead).getFirst();
        List.of(dead, heir).forEach(host -> host.run("cp %s /opt/local.iso".formatted(UefiGuest.ISO)));
        Files.writeString(dead.file("root/data.xml"), GUIDE.get("<disk"));
        dead.run("virsh desc vm1 --config --title draft");
        dead.run(
                "EDITOR='sed -i -e s/draft/edited/ -e /cache=/s/none/directsync/' " + GUIDE.get("lockstep guest edit"));
        dead.run("virsh dumpxml --inactive vm1 | grep directsync; EDITOR='sed -i s/directsync/none/' virsh edit vm1");
        assertContains(
                dead.attempt("EDITOR='sed -i s/vcpu/xx/' lockstep guest edit vm1")
                        .errors(),
                "is unchanged");
        assertContains(
                dead.attempt("EDITOR='sed -i -e /name.vm1./s/vm1/vm9/ -e /.uuid./d' lockstep guest edit vm1")
                        .errors(),
                "defined the new domain 'vm9'");
        dead.run("virsh undefine --keep-nvram vm9");
        dead.run("""
            mkdir -p files; echo attached >files/word; mkfs.ext4 -q -d files data.raw 4M
            lockstep volume create data --from data.raw
            virsh attach-device vm1 data.xml --config
            virsh change-media vm1 sda /opt/local.iso --update --config""");
        awaitNote(dead, unfit.name() + " cannot start it, because it lacks the file /opt/local.iso");
        assertContains(
                dead.attempt("lockstep guest migrate vm1 " + unfit.name()).errors(), "lacks the file");
        heir.eventually(fenced("data"));

        guest.write(dead, "last");
        guest.run(dead, "tpm-value earlier");
        writeTpmWithDelay(dead, "last");
        dead.run("systemctl kill -s STOP lockstep@cluster; virsh desc vm1 --config --title stranded");
        dead.cutPower();
        guest.assertHas(heir, "last");
        assertEquals("attached", guest.run(heir, "cat /mnt/vdc/word; umount /mnt/vdc"));
        assertEquals("edited", heir.run("virsh desc vm1 --title"));
        dead.powerOn();
        awaitNote(heir, "before a change of its definition was replicated");
        dead.run("cd /var/lib/lockstep-guests; grep stranded *.xml; rm *.xml");

        heir.run("""
            virsh detach-disk vm1 vdc --persistent
            virsh change-media vm1 sda %s --update --live --config""".formatted(UefiGuest.ISO));
        heir.run("lockstep guest import vm1; virsh domblklist vm1 --inactive | grep -E 'sda +tools-[0-9a-f]{8}.iso$'");
        unfit.eventually(write("data"));
        unfit.eventually("lockstep volume delete data");
        heir.eventually("lockstep cluster status --wait | grep 'Nothing needs attention'");
    }

    /// Checks that a TPM command does not complete while its state cannot be stored, and lets it complete.
    private void writeTpmWithDelay(Host host, String word) {
        String signal = "kill -%s $(pgrep -x tpm-gate)";
        host.run(signal.formatted("STOP"));
        long command = guest.begin(host, "tpm-value " + word);
        host.eventually("pgrep --runstates T -x swtpm && " + signal.formatted("CONT"));
        guest.finish(host, command);
    }

    /// Returns a command that succeeds if a write is rejected because the volume belongs to a guest on another host.
    private static String fenced(String volume) {
        return "{ %s 2>&1 || :; } | grep -i 'not permitted\\|fenced'".formatted(write(volume));
    }

    private static String write(String volume) {
        return "lockstep io -f raw -c 'write -z 4095k 1k' 'nbd+unix:///%s?socket=/run/lockstep/cluster.sock'"
                .formatted(volume);
    }

    void migrate() {
        Host source = host();
        Host destination = othersThan(source).getFirst();
        String boot = guest.bootId(source);
        guest.write(source, "migrated");
        assertEquals(
                "vm1: running on " + destination.name(),
                source.run(GUIDE.get("lockstep guest migrate").replace("bravo", destination.name())));
        guest.assertHas(destination, "migrated");
        assertEquals(boot, guest.bootId(destination));
    }

    /// Reboots the guest's host, without a drain.
    void rebootHost() {
        Host source = host();
        String boot = guest.bootId(source);
        source.run("lockstep cluster status --wait");
        source.reboot().run();
        source.eventually("lockstep cluster status --wait");
        assertFalse(runsGuest(source));
        assertEquals(boot, guest.bootId(host()));
    }

    /// Replaces the key while a host is off, so that each restart of etcd interrupts its majority.
    void rotateKey() {
        Host host = host();
        Host offline = othersThan(host).getFirst();
        Guide cluster = Guide.read("cluster-operations");
        String boot = guest.bootId(host);
        String keys = "cat /etc/lockstep/cluster.psk";
        String old = host.run(keys);
        offline.cutPower();
        assertContains(
                othersThan(host).getLast().run(cluster.get("lockstep cluster rotate-key")),
                "Replaced the cluster's key and etcd's certificates",
                offline.name() + " was offline");
        assertFalse(host.run(keys).contains(old));
        guest.write(host, "rotated");

        offline.powerOn();
        offline.eventually(
                "{ lockstep cluster status 2>&1 || :; } | grep 'key was replaced while this host was offline'");
        assertEquals(
                offline.name() + " is in the cluster.",
                offline.run(ClusterGuestStages.joinCommand(host.run(cluster.get("lockstep cluster invite")))));
        hosts.forEach(each -> each.run("lockstep cluster status --wait"));
        guest.assertHas(host, "rotated");
        assertEquals(boot, guest.bootId(host));
    }

    /// Takes an external snapshot, and merges it again.
    void reportExternalSnapshot() {
        Host host = host();
        host.run(SNAPSHOT);
        guest.write(host, "overlay");
        awaitNote(host, "it is unprotected, and runs only on %s, because it writes vda".formatted(host.name()));
        assertContains(host.attempt("lockstep guest migrate vm1").errors(), "it is unprotected");
        host.run(GUIDE.get("virsh blockcommit"));
        awaitNote(host, "it cannot migrate while libvirt has snapshots");
        host.run(GUIDE.get("virsh snapshot-delete vm1"));
        host.eventually("lockstep guest list >list; ! grep -e unprotected -e snapshots list");
        guest.assertHas(host, "overlay");
    }

    /// Powers the guest's host off, while the guest writes during its shutdown.
    void powerOffHost() {
        Host host = host();
        guest.write(host, "early");
        host.run(NO_MIGRATION_AT_SHUTDOWN);
        long _ = guest.begin(host, """
     init=$(pidof dd); kill -STOP $init
     dd if=$(readlink /proc/$init/fd/0) of=/dev/null bs=24 count=1
     sleep 2; echo late | tee /mnt/vda/word >/mnt/vdb/word; uefi-variable late; tpm-value late; kill -KILL $init""");
        guest.run(host, "until [ $(pidof dd | wc -w) = 2 ]; do sleep 0.1; done");
        // The shutdown may kill the command.
        Peer.Result _ = host.attempt("systemctl poweroff");
        await().atMost(Host.TIMEOUT)
                .until(() -> Files.notExists(host.hosts().share().resolve(host.name() + ".on")));
        await().atMost(Host.TIMEOUT).until(() -> othersThan(host).stream().anyMatch(GuestStateScenarios::runsGuest));
        guest.assertHas(host(), "late");
        host.powerOn();
        host.run("lockstep cluster status --wait");
    }

    /// Crashes a guest that has an overlay, and then loses its host.
    void loseUnprotectedGuest() {
        Host dead = host();
        Host other = othersThan(dead).getFirst();
        guest.write(dead, "replicated");
        // The service misses both the snapshot and the crash.
        dead.run("systemctl stop lockstep-guest.socket 'lockstep-guest@*'; " + SNAPSHOT);
        guest.run(dead, "echo local >/mnt/vda/local; sync");
        dead.run("kill -KILL $(cat /run/libvirt/qemu/vm1.pid); systemctl start lockstep-guest.socket");
        guest.assertHas(dead, "replicated");
        assertEquals("local", guest.run(dead, "cat /mnt/vda/local"));

        dead.cutPower();
        awaitNote(other, "start it on its volumes alone");
        await().during(Duration.ofSeconds(15))
                .atMost(Host.TIMEOUT)
                .untilAsserted(() -> assertTrue(othersThan(dead).stream().noneMatch(GuestStateScenarios::runsGuest)));
        other.run(GUIDE.get("lockstep guest start vm1 --discard-local"));
        Host heir = host();
        guest.assertHas(heir, "replicated");
        guest.run(heir, "test ! -e /mnt/vda/local");
        dead.powerOn();
        heir.run("lockstep cluster status --wait");
    }

    /// Imports a second guest that is stopped, with vhost-user-blk, and starts it on another host.
    void importStopped() {
        Host host = othersThan(host()).getFirst();
        Host other = othersThan(host()).getLast();
        UefiGuest second = UefiGuest.install(host, "vm2");
        second.awaitBoot(host);
        second.write(host, "stopped");
        host.run("virsh shutdown vm2; lockstep volume create vm2-vda 1M");
        host.eventually("virsh domstate vm2 | grep 'shut off'");
        assertEquals("vm2: stopped", host.run("lockstep guest import vm2 --vhost-user"));
        assertContains(host.run("lockstep guest list"), "vm2-vda-2");
        host.run("lockstep cluster drain %s --force; lockstep guest start vm2".formatted(host.name()));
        Host heir = othersThan(host).stream()
                .filter(it -> it.attempt(RUNS.replace("vm1", "vm2")).exit() == 0)
                .findFirst()
                .orElseThrow();
        second.assertHas(heir, "stopped");
        assertContains(heir.run("virsh dumpxml vm2"), "vhostuser");
        other.run("lockstep cluster resume " + host.name());

        heir.run(
                "virsh attach-disk vm2 $(truncate -s 4M /opt/c.raw; chmod 666 /opt/c.raw; echo /opt/c.raw) vdc --persistent");
        awaitNote(heir, "because it writes vdc");
        Peer.Result again = heir.attempt("lockstep guest import vm2").expectSuccess();
        assertFalse(again.errors().contains("unprotected"), again.errors());
        host.run(fenced("vm2-vdc"));
        second.assertHas(heir, "stopped");
        other.run("""
            lockstep guest stop vm2; lockstep guest remove vm2
            for volume in vda vda-2 vdb vdc nvram tpm; do lockstep volume delete vm2-$volume; done""");
    }

    /// Imports a running guest whose switch of the UEFI variables times out, and resumes it with `virsh start`.
    void resumeAfterSlowImport() {
        Host host = hosts.getFirst();
        String replica = "/var/lib/lockstep/pool/vm3-nvram@*/disk.raw";
        String file = VARIABLES.replace("vm1", "vm3");
        UefiGuest third = UefiGuest.install(host, "vm3");
        third.awaitBoot(host);
        third.write(host, "saved");
        String boot = third.bootId(host);
        host.run("""
            install /dev/stdin /usr/local/bin/virsh <<'END'
            #!/bin/bash
            [[ $* == *query-jobs* ]] || exec /usr/bin/virsh "$@"
            END""");
        assertContains(host.attempt("lockstep guest import vm3").errors(), "QEMU cannot switch its UEFI variables");
        // The write stands for a late copy of the file, which QEMU's job does not notice.
        host.run("""
            systemctl stop lockstep-guest.socket 'lockstep-guest@*'
            lockstep io -f raw -c 'write 0 4k' 'nbd+unix:///vm3-nvram?socket=/run/lockstep/cluster.sock'
            rm /usr/local/bin/virsh
            printf '%%s\\n' "switch-nvram $(virsh -q domuuid vm3)" %s vm3-nvram /run/lockstep/cluster.sock |
              /usr/libexec/lockstep/guest-helper | grep -x ok
            systemctl start lockstep-guest.socket""".formatted(file));
        await().atMost(Host.TIMEOUT)
                .pollInterval(Duration.ofSeconds(1))
                .untilAsserted(() -> host.run("cmp %s.replaced %s".formatted(file, replica)));

        host.run("virsh managedsave vm3");
        awaitNote(host, "its memory is saved");
        host.run("virsh start vm3; test ! -e %s; virsh dumpxml vm3 | grep vm3-nvram".formatted(file));
        third.assertHas(host, "saved");
        assertEquals(boot, third.bootId(host));
        third.run(host, "uefi-variable resumed");
        host.eventually("grep -qa resumed " + replica);
        host.run("lockstep guest stop vm3 --force; lockstep guest delete vm3 --yes");
    }

    /// Imports a stopped [CounterGuest] with vhost-user-blk, and starts it.
    void importStoppedCounter() throws IOException {
        Host host = hosts.getFirst();
        String image = UefiGuest.IMAGES + "/vm2.qcow2";
        String replica = "/var/lib/lockstep/pool/vm2-vda@*/disk.raw";
        String disk = "<disk type='file'><driver type='qcow2'/><source file='%s'/><target dev='vda'/></disk>"
                .formatted(image);
        Files.writeString(host.file("root/vm2.xml"), CounterGuest.domain(disk).replace(">vm1<", ">vm2<"));
        host.run("cp guest.qcow2 %s; virsh define vm2.xml".formatted(image));
        assertEquals("vm2: stopped", host.run("lockstep guest import vm2 --vhost-user"));
        assertEquals("vm2: running on " + host.name(), host.run("lockstep guest start vm2"));
        assertContains(host.run("virsh dumpxml vm2"), "vhostuser");
        hosts.getLast().eventually("(( $(od -An -j516 -N4 -td4 %s) > 1 ))".formatted(replica));
        assertEquals("vm2: stopped", host.run("lockstep guest stop vm2"));
        CounterGuest counters = CounterGuest.read(host, replica);
        assertEquals(new CounterGuest(1, counters.writes(), 0, 1), counters);

        Peer.Result listed = host.attempt("lockstep guest delete vm2");
        assertEquals(1, listed.exit(), listed::toString);
        assertContains(listed.output(), "Volumes to delete: vm2-vda");
        assertContains(host.run(GUIDE.get("lockstep guest delete vm2 --yes")), "vm2: deleted");
        host.eventually("test -s %s; test ! -e %s; ! virsh dominfo vm2".formatted(image, replica));
    }

    private static void awaitNote(Host host, String note) {
        host.eventually("lockstep guest list | grep -F '%s'".formatted(note));
    }

    private static void assertContains(String text, String... parts) {
        List.of(parts).forEach(part -> assertTrue(text.contains(part), () -> part + " is missing from: " + text));
    }

    private static boolean runsGuest(Host host) {
        return host.attempt(RUNS).exit() == 0;
    }

    private Host host() {
        List<Host> running =
                hosts.stream().filter(GuestStateScenarios::runsGuest).toList();
        assertEquals(1, running.size(), () -> "the guest runs on " + running);
        return running.getFirst();
    }

    private List<Host> othersThan(Host host) {
        return hosts.stream().filter(other -> !other.equals(host)).toList();
    }
}
