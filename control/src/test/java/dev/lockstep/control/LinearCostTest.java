package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.management.ThreadMXBean;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.KeyValues;
import dev.lockstep.nbd.Export;
import dev.lockstep.qmp.QmpServer;
import java.lang.management.ManagementFactory;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/// Tests that ten times the disks, bitmaps or keys cost ten times the work, which is counted in allocated bytes.
class LinearCostTest {
    private static final ThreadMXBean MEMORY = (ThreadMXBean) ManagementFactory.getThreadMXBean();

    private final Map<String, Long> costs = new LinkedHashMap<>();

    @Test
    void bulk_operations_are_linear() throws Throwable {
        // The first run loads the classes.
        operate(2);
        operate(20);
        Map<String, Long> small = Map.copyOf(costs);
        operate(200);
        costs.forEach((name, large) -> assertTrue(
                large < 14 * small.get(name), "%s: %d and %d bytes".formatted(name, small.get(name), large)));
    }

    private void operate(int count) throws Throwable {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(monitor)) {
            List<Gate> roots = new ArrayList<>();
            measure("blockdev-add", () -> {
                for (int n = 0; n < count; n++) {
                    daemon.execute("blockdev-add", KeyValues.parse("driver=raw,file.driver=null-co,node-name=n" + n));
                }
            });
            measure("connect", () -> {
                for (int n = 0; n < count; n++) {
                    Gate root = daemon.graph().connect(daemon.graph().node("n" + n), false);
                    daemon.list("e" + n, root, new Export("e" + n, "", root));
                    roots.add(root);
                }
            });
            for (String query : List.of("query-block", "query-blockstats", "query-named-block-nodes")) {
                measure(query, () -> daemon.execute(query, KeyValues.parse("")));
            }
            measure("block-dirty-bitmap-add", () -> {
                for (int n = 0; n < count; n++) {
                    daemon.execute("block-dirty-bitmap-add", KeyValues.parse("node=n0,name=b" + n));
                }
            });
            String actions = list(count, "{'type': 'block-dirty-bitmap-add', 'data': {'node': 'n1', 'name': 'b%d'}}");
            measure(
                    "transaction",
                    () -> daemon.execute("transaction", JsonOptions.parse("{'actions': [" + actions + "]}")));
            measure("keys", () -> KeyValues.parse(list(count, "group.k%d=1")));
            measure("disconnect", () -> {
                for (int n = 0; n < count; n++) {
                    daemon.unlist("e" + n);
                    daemon.graph().disconnect(roots.get(n));
                    daemon.execute("blockdev-del", KeyValues.parse("node-name=n" + n));
                }
            });
        }
    }

    private void measure(String name, Executable operation) throws Throwable {
        long before = MEMORY.getCurrentThreadAllocatedBytes();
        operation.execute();
        costs.put(name, MEMORY.getCurrentThreadAllocatedBytes() - before);
    }

    private static String list(int count, String item) {
        return IntStream.range(0, count).mapToObj(item::formatted).collect(Collectors.joining(","));
    }
}
