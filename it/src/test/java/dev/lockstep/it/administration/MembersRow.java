package dev.lockstep.it.administration;

import static java.util.stream.Collectors.joining;

import dev.lockstep.it.Etcd;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// A volume with three members, and its etcd.
final class MembersRow extends NodesRow {
    private @Nullable Etcd etcd;

    @Override
    List<String> siteNames() {
        return List.of("a", "b", "c");
    }

    @Override
    void create(Column column) throws IOException {
        etcd = new Etcd(scratch);
        super.create(column);
    }

    @Override
    String peerOptions(Site site) {
        return "--node %s %s %s"
                .formatted(
                        site.name,
                        String.join(" ", Objects.requireNonNull(etcd).options()),
                        sites.stream()
                                .map(it -> "--member %s=%s,%s".formatted(it.name, it.listen(), it.tcpMonitor()))
                                .collect(joining(" ")));
    }

    /// All members move together, and then one moves alone.
    @Override
    void renumber() {
        super.renumber();
        awaitHealthy();
        Site site = sites.getLast();
        site.signalStop();
        site.awaitStop();
        site.renumber();
        start();
        eventually(() -> lockstep("colo member add --monitor %s %s=%s,%s"
                .formatted(sites.getFirst().tcpMonitor(), site.name, site.listen(), site.tcpMonitor())));
    }

    /// Stops all members at once, as a primary that stops alone hands its role over.
    @Override
    void stop() {
        sites.forEach(Site::signalStop);
        sites.forEach(Site::awaitStop);
    }

    @Override
    public void close() {
        super.close();
        if (etcd != null) {
            etcd.close();
        }
    }
}
