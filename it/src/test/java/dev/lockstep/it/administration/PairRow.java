package dev.lockstep.it.administration;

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
}
