package dev.lockstep.it.guest;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/// Outages, shutdowns and resizes of a cluster with a [UefiGuest], as `docs/guests.md` describes them.
///
/// Each scenario begins and ends with all hosts online and the guest running, and checks the data inside the
/// guest.
record GuestOperations(List<Host> hosts, UefiGuest guest) {
    private static final Guide GUESTS = Guide.read("guests");
    private static final Guide CLUSTER = Guide.read("cluster-operations");

    /// Shortens QEMU's reconnect delay from the guest's next start on.
    void shortenReconnectDelay() {
        host().run("""
            virsh dumpxml --inactive %1$s | sed "s/reconnect delay='[0-9]*'/reconnect delay='2'/" >short.xml
            virsh define short.xml
            lockstep guest add %1$s --restart-after 5""".formatted(guest.name()));
    }

    /// Removes the guest, its domains and its volumes.
    void removeGuests() {
        Host host = host();
        host.run("lockstep guest stop --force %1$s; lockstep guest remove %1$s".formatted(guest.name()));
        hosts.forEach(
                each -> each.run("! virsh domuuid %1$s || virsh undefine --keep-nvram %1$s".formatted(guest.name())));
        host.run("for volume in vm1-{vda,vdb,nvram,tpm}; do lockstep volume delete $volume; done");
    }

    /// Powers all hosts off at once, while the guest takes seconds to shut down and writes last.
    void powerOffAllHosts() {
        Host host = host();
        guest.write(host, "poweroff");
        long _ = guest.begin(host, """
            init=$(pidof dd); kill -STOP $init
            dd if=$(readlink /proc/$init/fd/0) of=/dev/null bs=24 count=1
            sleep 8; echo written | tee /mnt/vda/last >/mnt/vdb/last; sync; kill -KILL $init""");
        guest.run(host, "until [ $(pidof dd | wc -w) = 2 ]; do sleep 0.1; done");
        // The shutdown may kill the command.
        hosts.forEach(each -> each.attempt("systemctl poweroff"));
        await().atMost(Host.TIMEOUT)
                .until(() -> hosts.stream()
                        .noneMatch(each -> Files.exists(each.hosts().share().resolve(each.name() + ".on"))));

        hosts.forEach(each -> each.hosts().rig("on", each.name()).expectSuccess());
        hosts.forEach(Host::awaitBoot);
        Host next = awaitHost();
        guest.assertHas(next, "poweroff");
        assertEquals("written\nwritten", guest.run(next, "cat /mnt/vda/last /mnt/vdb/last; rm /mnt/vd?/last"));
        next.run(CLUSTER.get("lockstep cluster status --wait"));
    }

    /// Checks that both disks of the imported instance wait for a year, and have the usual settings from the next
    /// start.
    void assertImportedSettings() {
        assertEquals("2\n2", host().run("""
            virsh dumpxml %1$s --xpath '//disk[@device="disk"]//reconnect' | grep -c 31536000
            virsh dumpxml %1$s --inactive --xpath '//disk[@device="disk"][driver[@error_policy="stop"][@discard="unmap"]]//reconnect' | grep -cw 60""".formatted(guest.name())));
    }

    /// Stops the service of the guest's host for longer than `--restart-after`.
    ///
    /// @param state libvirt's state of the guest meanwhile. A pause needs [#shortenReconnectDelay]
    void stopLocalService(String state, Duration outage) {
        Host host = host();
        Host other = othersThan(host).getFirst();
        String boot = guest.bootId(host);
        long writer = beginWriting(host, "service");
        host.run("systemctl stop lockstep@cluster");
        host.eventually("virsh domstate --reason %s | grep '%s'".formatted(guest.name(), state));
        await().during(outage)
                .atMost(Host.TIMEOUT)
                .pollInterval(Duration.ofSeconds(2))
                .untilAsserted(() -> assertEquals(
                        0,
                        other.attempt(isListed("paused \\(service stopped\\) +" + host.name()))
                                .exit()));
        host.run("systemctl start lockstep@cluster");
        assertContinued(host, boot, writer, "service");
    }

    /// Disconnects all hosts for longer than a request of another client would wait. No request fails, which a disk
    /// without an error policy depends on.
    void switchOutage() {
        Host host = host();
        String boot = guest.bootId(host);
        long writer = beginWriting(host, "switch");
        // The hosts do not return to etcd at the same instant.
        host.run("lockstep guest add %s --restart-after 30".formatted(guest.name()));
        hosts.forEach(each -> each.setConnected(false));
        await().during(Duration.ofSeconds(140))
                .atMost(Host.TIMEOUT)
                .pollInterval(Duration.ofSeconds(5))
                .untilAsserted(
                        () -> assertEquals(0, host.attempt(runs(guest.name())).exit()));
        assertEquals("running", host.run("virsh domstate " + guest.name()));
        hosts.forEach(each -> each.setConnected(true));
        assertContinued(host, boot, writer, "switch");
    }

    /// Stores a word, and then keeps writing to both disks until `/tmp/stop` exists.
    private long beginWriting(Host host, String word) {
        guest.write(host, word);
        return guest.begin(host, """
            until rm /tmp/stop 2>/dev/null; do
              for disk in /mnt/vda /mnt/vdb; do dd if=/dev/urandom of=$disk/busy bs=4k count=4 conv=fsync 2>/dev/null; done
              sleep 0.2
            done""");
    }

    private void assertContinued(Host host, String boot, long writer, String word) {
        host.eventually("virsh domstate %s | grep running".formatted(guest.name()));
        // The guest can be paused again until QEMU has reconnected both disks.
        guest.runWhenResumed(host, "touch /mnt/vda/probe /mnt/vdb/probe; sync");
        guest.run(host, "touch /tmp/stop");
        guest.finish(host, writer);
        guest.assertHas(host, word);
        assertEquals(boot, guest.bootId(host));
        assertEquals("", guest.run(host, "dmesg | grep -i 'I/O error\\|EXT4-fs error' || :"));
        host.eventually(isListed("running +" + host.name()));
        host.run(CLUSTER.get("lockstep cluster status --wait"));
    }

    /// Grows the volume of `vdb` from another host, while the guest is idle.
    void resize() {
        Host host = host();
        guest.write(host, "resize");
        othersThan(host).getFirst().run(GUESTS.get("lockstep volume resize").replaceAll("vda [0-9]+G", "vdb 48M"));
        guest.run(host, """
            for try in $(seq 100); do [ $(cat /sys/block/vdb/size) != 98304 ] || break; sleep 0.1; done
            echo end | dd of=/dev/vdb bs=1M seek=47 conv=fsync; echo 3 >/proc/sys/vm/drop_caches
            dd if=/dev/vdb bs=1M skip=47 | head -n 1 | grep -x end""");
        guest.assertHas(host, "resize");
    }

    private String isListed(String pattern) {
        return "lockstep guest list | grep -E '^%s +%s'".formatted(guest.name(), pattern);
    }

    private static String runs(String domain) {
        return "test -e /run/libvirt/qemu/%s.pid".formatted(domain);
    }

    private Stream<Host> running() {
        return hosts.stream().filter(each -> each.attempt(runs(guest.name())).exit() == 0);
    }

    private Host host() {
        List<Host> running = running().toList();
        assertEquals(1, running.size(), () -> "the guest runs on " + running);
        return running.getFirst();
    }

    private Host awaitHost() {
        await().atMost(Host.TIMEOUT)
                .pollInterval(Duration.ofSeconds(1))
                .until(() -> running().findAny().isPresent());
        return host();
    }

    private List<Host> othersThan(Host host) {
        return hosts.stream().filter(other -> !other.equals(host)).toList();
    }
}
