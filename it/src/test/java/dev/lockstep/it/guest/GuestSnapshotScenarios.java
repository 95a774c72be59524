package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import java.util.List;

/// The snapshots of a [UefiGuest], as `docs/snapshots.md` describes them.
///
/// Each scenario begins and ends with all hosts online and the guest `vm1` running.
record GuestSnapshotScenarios(List<Host> hosts, UefiGuest guest) {
    private static final Guide GUIDE = Guide.read("snapshots");
    private static final String RUNS = "test -e /run/libvirt/qemu/vm1.pid";

    /// Changes the disks, the firmware state and the definition, and reverts all of them.
    void revert() {
        Host host = host();
        Host other = othersThan(host).getFirst();
        guest.write(host, "snapshot");
        guest.run(host, "echo cached >/mnt/vdb/unsynced");
        assertContains(other.run(GUIDE.get("lockstep snapshot create --guest")), "vm1-tpm@upgrade", "(quiesced)");
        guest.write(host, "mistake");
        guest.run(host, "rm /mnt/vdb/unsynced; sync");
        host.run("virsh desc vm1 --config --title mistake");

        assertContains(
                other.attempt("lockstep snapshot revert --guest vm1@upgrade").errors(), "lockstep guest stop");
        assertContains(other.attempt("lockstep snapshot revert vm1@upgrade").errors(), "pass --guest");
        assertContains(other.attempt("lockstep snapshot delete vm1-vda@upgrade").errors(), "a part of a guest's");

        other.eventually("grep -q mistake /var/lib/lockstep/pool/catalog.json");

        other.run(GUIDE.get("lockstep guest stop"));
        host = host();
        guest.assertHas(host, "snapshot");
        assertEquals("cached", guest.run(host, "cat /mnt/vdb/unsynced"));
        host.run("! virsh dumpxml vm1 | grep mistake");
        other.run(GUIDE.get("lockstep snapshot delete --guest"));
    }

    private static void assertContains(String text, String... parts) {
        List.of(parts).forEach(part -> assertTrue(text.contains(part), () -> part + " is missing from: " + text));
    }

    private Host host() {
        List<Host> running =
                hosts.stream().filter(it -> it.attempt(RUNS).exit() == 0).toList();
        assertEquals(1, running.size(), () -> "the guest runs on " + running);
        return running.getFirst();
    }

    private List<Host> othersThan(Host host) {
        return hosts.stream().filter(other -> !other.equals(host)).toList();
    }
}
