package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.util.Map;

/// The `lockstep guest` commands that a cluster on [Hosts] must reject.
final class GuestRejections {
    private GuestRejections() {}

    /// Tries each bad request on the host of `vm1`, which is the only guest.
    ///
    /// @param volume the XML of that guest's disk
    static void assertAll(Host host, String volume) throws IOException {
        String file = "<disk type='file'><source file='/share/guest.raw'/><target dev='vdb'/></disk>";
        assertRejected(host, "add missing", "failed to get domain 'missing'");
        assertRejected(host, "start missing", "there is no such guest");
        assertRejected(host, "migrate vm1 delta", "there is no host 'delta'");
        for (Map.Entry<String, String> disks : Map.of(
                        volume + file,
                        "its writable disk vdb is not a volume",
                        volume.replace("'vm1'", "'none'"),
                        "there is no volume 'none'",
                        volume,
                        "the guest 'vm1' uses the volume vm1")
                .entrySet()) {
            String domain = CounterGuest.domain(disks.getKey())
                    .replace(">vm1<", ">a &lt;b&amp;$(c)<")
                    .replace("6f1d", "0000");
            Files.writeString(host.file("root/other.xml"), domain);
            host.run("virsh define other.xml");
            assertRejected(host, "add 'a <b&$(c)'", disks.getValue());
        }
        assertEquals(1, Json.parse(host.run("lockstep guest list --json")).size());
    }

    static void assertRejected(Host host, String arguments, String cause) {
        Peer.Result result = host.attempt("lockstep guest " + arguments);
        assertEquals(1, result.exit());
        assertTrue(result.errors().contains(cause), result.errors());
    }
}
