package dev.lockstep.it.pair;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Transcript;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Runs the pages of the pair as a [Transcript]. Each page begins in the state that the previous one leaves.
@NeedsRoot
@Isolated("boots an emulated guest")
class PairGuideIT {
    private static final String[] HOSTS = {"alpha", "bravo", "charlie"};

    @Test
    void every_command_prints_the_documented_output(@TempDir Path directory) throws IOException {
        try (Hosts hosts = Hosts.withPackage(directory, HOSTS)) {
            Transcript transcript = Transcript.withGuest(hosts, HOSTS);
            transcript.run("docs/replication.md");
            transcript.run("docs/replication-reference.md");
            startEtcd(hosts);
            transcript.run("docs/replication-arbiter.md");
            transcript.run("docs/replication-members.md");
        }
    }

    /// Follows "Start etcd" in `docs/ha-vm.md`, with `charlie` as the witness.
    private static void startEtcd(Hosts hosts) throws IOException {
        Guide guide = Guide.read("ha-vm");
        int number = 11;
        for (String name : HOSTS) {
            Host host = hosts.get(name);
            host.run(guide.get("apt-get install"));
            String settings = guide.get("ETCD_NAME")
                    .replace("witness", "charlie")
                    .replace("NAME=alpha", "NAME=" + name)
                    .replace("URLS=http://10.0.0.11", "URLS=http://10.0.0." + number++);
            Files.writeString(host.file(guide.get("/etc/default/etcd")), settings + "\n");
            host.run(guide.get("systemctl restart --no-block"));
        }
        List.of(HOSTS).forEach(name -> hosts.get(name).eventually(guide.get("etcdctl")));
    }
}
