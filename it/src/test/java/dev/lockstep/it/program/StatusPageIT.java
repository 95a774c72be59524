package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.it.Browser;
import dev.lockstep.it.Peer;
import dev.lockstep.metrics.MetricsServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.node.ObjectNode;

/// Tests the status page in headless Chromium.
@NeedsPeers
class StatusPageIT {
    private static final String MARKUP = "<img src=x onerror=alert(1)>";

    @TempDir
    private Path directory;

    @Test
    void a_daemon_shows_its_graph_jobs_and_events_and_names_stay_text() throws Exception {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(monitor);
                MetricsServer http = new MetricsServer(new Address.Tcp("127.0.0.1", 0), monitor::execute, false)) {
            daemon.execute("blockdev-add", KeyValues.parse("driver=raw,node-name=web,file.driver=null-co"));
            daemon.execute("blockdev-add", KeyValues.parse("driver=null-co,node-name=copy"));
            daemon.serve(KeyValues.parse("addr.type=unix,addr.path=" + directory.resolve("nbd")));
            daemon.execute("block-export-add", KeyValues.parse("type=nbd,id=e,node-name=web"));
            daemon.execute(
                    "blockdev-backup", KeyValues.parse("job-id=nightly,device=web,target=copy,sync=full,speed=1"));
            monitor.event("NAMED", Json.object().put("name", MARKUP));
            var agent = Json.object()
                    .put("machine", MARKUP)
                    .put("hub", MARKUP)
                    .put("state", "away")
                    .put("problem", "`" + MARKUP + "`");
            agent.putArray("volumes").add(MARKUP);
            monitor.register("query-agent", List.of(), (_, _) -> agent);

            ObjectNode cluster = (ObjectNode) Json.parse("""
                    {"host": "%1$s", "guests": [{"name": "%1$s", "state": "running", "host": "%1$s", "volumes": []}],
                     "problems": [{"severity": "warning", "cause": "%1$s", "message": "%1$s", "effects": [
                       {"kind": "%1$s", "summary": "%1$s!", "details": ["`%1$s`"], "volumes": ["%1$s"], "guests": []}]}],
                     "hosts": [{"name": "%1$s", "zone": "%1$s", "online": false, "mode": "drained", "provisionedBytes": 0}],
                     "volumes": [{"name": "%1$s", "health": "rebuilding", "sizeBytes": 1024, "inSync": 2, "replicas": 3,
                       "scrub": {"ageSeconds": 5, "repairedBytes": 4096, "differingBytes": 8192},
                       "members": [{"host": "%1$s", "state": "syncing", "copiedBytes": 256, "totalBytes": 1024}]}]}
                    """.formatted(MARKUP));
            monitor.register("cluster-status", List.of(), (_, _) -> cluster);

            String page = Peer.run(Browser.dumpCommand(
                            "http://127.0.0.1:" + http.address().getPort(), directory.resolve("profile")))
                    .expectSuccess()
                    .output();
            Browser.assertShows(
                    page,
                    ">Needs attention<",
                    ">IOPS<",
                    ">0 B/s<",
                    ">web</text>",
                    ">null-co</text>",
                    ">nightly</b>",
                    "progressbar",
                    ">drained<",
                    ">25 %, 256 B of 1 KiB<",
                    ">Guests <",
                    ">repaired 4 KiB<",
                    ">differs in 8 KiB<",
                    "JOB_STATUS_CHANGE",
                    "name: &lt;img src=x");
            assertFalse(page.contains("<img src=\"x\""), page);
        }
    }
}
