package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Checks the bound of docs/limits.md on a host that seems to have 256 GiB. `it/bench/resident` has longer loads.
@NeedsPeers
class LargeHostIT {
    private static final long BOUND_MIB = 400;
    private static final Map<String, String> LARGE_HOST = Map.of("LOCKSTEP_JAVA_OPTS", "-XX:MaxRAM=256g");

    private static final List<String> LOADS = List.of(
            "--rw=randwrite --bs=4k --iodepth=128",
            "--rw=randrw --bsrange=4k-12m --size=128m --iodepth=16 --numjobs=4");

    @TempDir
    Path directory;

    @Test
    void a_quorum_of_a_tebibyte_stays_within_the_bound() throws IOException {
        Peer.run(words("truncate -s 1T @/0 @/1 @/2")).expectSuccess();
        StringBuilder quorum = new StringBuilder("driver=quorum,vote-threshold=2");
        for (int child = 0; child < 3; child++) {
            quorum.append(",children.%1$d.driver=file,children.%1$d.filename=@/%1$d".formatted(child));
        }
        try (Lockstep server = Lockstep.start(LARGE_HOST, words("nbd -t -e 0 -k @/s --image-opts " + quorum))) {
            load(server);
            assertWithinBound(server);
        }
    }

    @Test
    void a_pair_of_a_tebibyte_stays_within_the_bound() throws IOException {
        Peer.run(words("truncate -s 1T @/a @/b")).expectSuccess();
        String both = " --name vm --mode sync -f raw --disk @/%1$s --export unix:@/%1$s.sock --monitor unix:@/%1$s.qmp";
        String secondaryLine = "colo secondary --listen unix:@/data" + both.formatted("b");
        String primaryLine = "colo primary --sync none --secondary-monitor unix:@/b.qmp"
                + " --secondary nbd+unix:///vm?socket=@/data" + both.formatted("a");
        try (Lockstep secondary = Lockstep.start(LARGE_HOST, words(secondaryLine));
                Lockstep primary = Lockstep.start(LARGE_HOST, words(primaryLine))) {
            load(primary);
            assertWithinBound(primary);
            assertWithinBound(secondary);
        }
    }

    private void load(Lockstep server) {
        for (String load : LOADS) {
            String fio = "fio --name=guest --thread --ioengine=nbd --norandommap --time_based --runtime=2 --uri=";
            Peer.run(words(fio + server.uri() + " " + load)).expectSuccess();
        }
    }

    private static void assertWithinBound(Lockstep server) throws IOException {
        String peak = Files.readAllLines(Path.of("/proc/" + server.pid() + "/status")).stream()
                .filter(it -> it.startsWith("VmHWM:"))
                .findFirst()
                .orElseThrow();
        assertTrue(Long.parseLong(peak.replaceAll("\\D", "")) >> 10 < BOUND_MIB, peak);
    }

    private String[] words(String line) {
        return line.replace("@", directory.toString()).split(" ");
    }
}
