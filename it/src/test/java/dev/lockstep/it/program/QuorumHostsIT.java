package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs the steps of `docs/quorum.md` that need three hosts, each in its own network namespace and directory.
@NeedsRoot
class QuorumHostsIT {
    static final String PAGE = "quorum";

    private static final String DISK = "'nbd+unix:///?socket=disk.sock'";

    @TempDir
    private Path directory;

    private List<Namespace> hosts = List.of();

    /// The host alpha is cut off and keeps running, which is harder than its death: its server must not write again.
    @Test
    void another_host_starts_the_quorum_from_the_two_remaining_children() throws IOException {
        List<GuideStep> steps = GuideStep.of(Files.readString(Lockstep.ROOT.resolve("docs/quorum.md"))).stream()
                .filter(step -> !step.hosts().isEmpty())
                .toList();
        assertEquals(5, steps.size());
        try (Namespace network = new Namespace();
                Namespace a = new Namespace();
                Namespace b = new Namespace();
                Namespace c = new Namespace()) {
            hosts = List.of(a, b, c);
            network.becomeSwitch();
            for (int index = 0; index < hosts.size(); index++) {
                String _ = network.plug(hosts.get(index), 11 + index);
                Files.createDirectory(directory.resolve(GuideStep.HOSTS.get(index)));
            }
            follow(steps.get(0));
            follow(steps.get(1));

            a.cut(11);
            follow(steps.get(2));
            run("bravo", "lockstep io -f raw -c 'write -P 8 1M 1M' " + DISK).expectSuccess();
            a.restoreLinks();
            assertNotEquals(
                    0,
                    run("alpha", "lockstep io -f raw -c 'write -P 9 0 8M' -c 'write -P 9 512M 1M' " + DISK)
                            .exit());
            await().atMost(Lockstep.RUN_LIMIT).untilAsserted(() -> {
                String status = run("alpha", "lockstep quorum status --monitor unix:qmp.sock")
                        .output();
                assertEquals(
                        3,
                        status.lines()
                                .filter(it -> it.contains("rule second-writer"))
                                .count(),
                        status);
            });
            a.kill("quorum:2/3");

            follow(steps.get(3));
            await().atMost(Lockstep.RUN_LIMIT).untilAsserted(() -> follow(steps.get(4)));
            run("bravo", "lockstep io -f raw -c 'read -P 7 0 1M' -c 'read -P 8 1M 1M' -c 'read -P 0 2M 6M' " + DISK)
                    .expectSuccess();
            run("alpha", "cmp disk.raw ../bravo/disk.raw; cmp disk.raw ../charlie/disk.raw")
                    .expectSuccess();
        }
    }

    /// Runs a block on the hosts that its first line names, and compares the output that the page shows.
    private void follow(GuideStep step) {
        for (String host : step.hosts()) {
            Peer.Result result = run(host, step.commands().replace("192.0.2.", "10.78.0.1"));
            String report = step.commands() + "\n" + result.output();
            assertEquals(0, result.exit(), report);
            step.assertShows(result.output().replace(directory.resolve(host).toString(), GuideStep.DIRECTORY), report);
        }
    }

    /// The output goes through a file, because a server that forks would keep a pipe open.
    private Peer.Result run(String host, String commands) {
        String script = """
            cd '%s'; export PATH='%s':$PATH LOCKSTEP_NO_BUILD=1 LOCKSTEP_STATE_DIR=$PWD
            output=$(mktemp -p .)
            (set -e
            %s
            ) </dev/null &>$output; status=$?
            cat $output; exit $status""".formatted(directory.resolve(host), Lockstep.ROOT, commands);
        Namespace network = hosts.get(GuideStep.HOSTS.indexOf(host));
        return Peer.run(network.enter("bash", "-c", script).command().toArray(String[]::new));
    }
}
