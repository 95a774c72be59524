package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.util.List;

/// A pair without an arbiter.
final class PairRow extends NodesRow {
    @Override
    List<String> siteNames() {
        return List.of("primary", "secondary");
    }

    private Site peerOf(Site site) {
        return sites.get(1 - sites.indexOf(site));
    }

    @Override
    String peerOptions(Site site) {
        Site peer = peerOf(site);
        return "--listen %s --monitor %s --peer %s --peer-monitor %s"
                .formatted(site.listen(), site.tcpMonitor(), peer.listen(), peer.tcpMonitor());
    }

    /// The blank node may have served alone, so the guarantees let both nodes wait. The blank one cannot be promoted,
    /// and is filled once the operator has promoted the other. A former primary needs `--force` for that.
    @Override
    void replaceWithBlank(Site site) throws IOException {
        super.replaceWithBlank(site);
        Peer.Result mistake = Tool.run("colo", "promote", "--monitor", site.tcpMonitor());
        assertEquals(1, mistake.exit(), mistake::toString);
        Site good = peerOf(site);
        assertHasDisk(good.image());
        String force = good.equals(sites.getFirst()) ? " --force" : "";
        lockstep("colo failover --to latest --monitor " + good.tcpMonitor() + force);
    }
}
