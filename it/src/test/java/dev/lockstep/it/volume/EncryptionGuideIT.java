package dev.lockstep.it.volume;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.guest.ClusterGuestStages;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Runs the guide to a cluster's encrypted volumes on packaged hosts, whose services store keys through a root helper.
@NeedsRoot
@Isolated("boots two hosts")
class EncryptionGuideIT {
    private static final Guide GUIDE = Guide.read("encryption");
    private static final String IO =
            "lockstep io -f raw -c '%s -q -P 7 0 1M' 'nbd+unix:///db?socket=/run/lockstep/cluster.sock'";
    private static final String KEY_MODE = "stat -c '%a %U:%G' /etc/lockstep/cluster.volume-keys/*";

    @Test
    void a_host_that_joins_later_stores_the_key(@TempDir Path directory) throws Exception {
        try (Hosts hosts = Hosts.withPackage(directory, "alpha", "bravo")) {
            Host alpha = hosts.get("alpha");
            Host bravo = hosts.get("bravo");
            ClusterGuestStages.concurrently(
                    List.of(alpha, bravo), host -> host.run("apt-get install -y ./dist/lockstep_*.deb etcd-server"));
            String join = ClusterGuestStages.joinCommand(alpha.run("lockstep cluster init --etcd-hosts 10.0.0.11"));
            alpha.run(GUIDE.get("lockstep volume create").strip() + " --replicas 1\n" + IO.formatted("write"));

            bravo.run(join);
            assertEquals("640 root:lockstep", bravo.eventually(KEY_MODE));
            bravo.eventually(IO.formatted("read"));

            bravo.run("systemctl stop lockstep@cluster");
            alpha.run("rm /etc/lockstep/cluster.volume-keys/*; systemctl restart lockstep@cluster");
            alpha.eventually("lockstep volume status db | grep 'its key is missing on alpha'");
            alpha.eventually(GUIDE.get("lockstep volume unlock"));
            assertEquals("640 root:lockstep", alpha.run(IO.formatted("read") + "\n" + KEY_MODE));
        }
    }
}
