package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import java.util.List;

/// A clone of the [UefiGuest] `vm1`, and its backups as `docs/cluster-backup.md` describes them.
record GuestBackupScenarios(List<Host> hosts, UefiGuest guest) {
    private static final Guide GUIDE = Guide.read("cluster-backup").and("snapshots");
    private static final String REPOSITORY = "/var/lib/lockstep/backups";

    /// Starts a clone from a snapshot, and removes it again.
    void startClone() {
        Host host = awaitHost(guest);
        guest.write(host, "template");
        host.run("lockstep snapshot create --guest vm1@template");
        guest.write(host, "later");
        host.run(GUIDE.get("lockstep guest clone"));
        host.run("lockstep guest start vm2");
        UefiGuest clone = new UefiGuest("vm2");
        Host other = awaitHost(clone);
        clone.assertHas(other, "template");
        assertNotEquals(host.run("virsh domuuid vm1"), other.run("virsh domuuid vm2"));
        clone.write(other, "clone");
        guest.assertHas(host, "later");
        host.run("lockstep guest stop --force vm2; lockstep guest delete vm2 --yes");
        host.run("lockstep snapshot delete --guest vm1@template");
    }

    /// Sets a schedule, and waits for the first backup.
    void schedule() {
        Host first = awaitHost(guest);
        first.run(
                "install -d -m 700 -o lockstep /share/backups; (umask 077; od -An -N32 -tx1 /dev/urandom | tr -d ' \\n' >/share/backup.key)");
        hosts.forEach(host -> host.run("""
            ln -sf /share/backup.key .
            echo /share/backups %1$s none bind >>/etc/fstab; systemctl daemon-reload; mount --mkdir %1$s""".formatted(REPOSITORY)));
        guest.write(first, "first");
        first.run(GUIDE.get("lockstep backup schedule set --all")
                .replace("--all", "--guest vm1")
                .replace("--keep-daily 7", "--keep-last 99"));
        first.eventually(listed("full"));
    }

    /// Takes the next backup of the [#schedule].
    void backUp() {
        Host host = awaitHost(guest);
        guest.write(host, "second");
        host.run(GUIDE.get("lockstep backup schedule run"));
        assertTrue(host.run(GUIDE.get("lockstep backup schedule list")).contains("guest vm1"));
        assertEquals(
                "5", host.run(listed("full") + " -c"), "only the first backup of the four volumes and the ISO is full");
        host.run(
                "exec 3<>/dev/tcp/127.0.0.1/10903; printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' >&3; grep 'success_age_seconds{.*backup' <&3");
    }

    private static String listed(String type) {
        return "lockstep backup list --json --repo %s/guests/vm1 | grep -o '\"type\" *: *\"%s\"' | grep ."
                .formatted(REPOSITORY, type);
    }

    /// Wipes all hosts, forms a new cluster, and restores the guest of [#backUp].
    void restoreOnNewCluster() {
        hosts.forEach(host -> host.run("""
            units='lockstep@cluster etcd'
            systemctl disable $units; systemctl stop --no-block $units; systemctl kill -s KILL $units || :
            systemctl stop $units; kill -KILL $(cat /run/libvirt/qemu/vm1.pid) || :"""));
        hosts.forEach(host -> host.run("""
            for domain in $(virsh list --all --name); do virsh destroy $domain || :; virsh undefine --keep-nvram $domain || :; done
            rm -rf /etc/lockstep/cluster.* /var/lib/lockstep/pool /var/lib/etcd/* /etc/systemd/system/etcd.service.d
            rm -rf /var/lib/libvirt/{swtpm,images,qemu/nvram}/*
            systemctl daemon-reload; systemctl reset-failed"""));
        Host alpha = hosts.getFirst();
        String join =
                ClusterGuestStages.joinCommand(alpha.run(Guide.read("cluster").get("lockstep cluster init")));
        hosts.stream().skip(1).forEach(host -> host.run(join));

        String restoreAll = GUIDE.get("lockstep backup restore --all --repo " + REPOSITORY);
        assertTrue(hosts.getLast().run(restoreAll).contains("guests/vm1: restored"));
        hosts.getLast().run(GUIDE.get("lockstep guest start vm1"));
        Host host = awaitHost(guest);
        guest.assertHas(host, "second");
        assertTrue(host.run(restoreAll).contains("guests/vm1: already restored"));

        String restore = GUIDE.get("lockstep backup restore --repo " + REPOSITORY);
        assertTrue(host.attempt(restore).errors().contains("Pass --force"));
        assertTrue(host.attempt(restore + " --force").errors().contains("lockstep guest stop"));
        host.run("lockstep guest stop --force vm1");
        assertTrue(host.run(restore + " --force").contains("vm1: running on"));
        guest.assertHas(awaitHost(guest), "second");
    }

    private Host awaitHost(UefiGuest wanted) {
        String names = String.join("|", hosts.stream().map(Host::name).toList());
        String line = hosts.getFirst()
                .eventually("lockstep guest list | grep -E '^%s +running +(%s) '".formatted(wanted.name(), names));
        return hosts.stream()
                .filter(it -> line.contains(" " + it.name() + " "))
                .findFirst()
                .orElseThrow();
    }
}
