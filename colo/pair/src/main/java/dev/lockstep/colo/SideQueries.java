package dev.lockstep.colo;

import dev.lockstep.block.file.CacheMode;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// Implements the first release's methods of [Side] with monitor commands.
final class SideQueries {
    private SideQueries() {}

    /// @deprecated implements [Side#exports]
    @Deprecated
    static List<Side.ExportInfo> exports(Side side) {
        return execute(side, "query-block-exports")
                .valueStream()
                .map(export -> new Side.ExportInfo(
                        export.path("id").asString(),
                        export.path("node-name").asString(),
                        export.path("shutting-down").asBoolean()))
                .toList();
    }

    /// @deprecated implements [Side#nodes]
    @Deprecated
    static List<Side.NodeInfo> nodes(Side side) {
        JsonNode nodes = execute(side, "query-named-block-nodes");
        Map<String, String> namesByFile = new HashMap<>();
        nodes.forEach(node -> namesByFile.put(
                node.path("file").asString(), node.path("node-name").asString()));
        return nodes.valueStream()
                .map(node -> new Side.NodeInfo(
                        node.path("node-name").asString(),
                        node.path("drv").asString(),
                        node.path("file").asString(),
                        node.at("/image/virtual-size").asLong(),
                        cacheMode(node.path("cache")),
                        node.has("backing_file")
                                ? namesByFile.get(node.path("backing_file").asString())
                                : null))
                .toList();
    }

    private static CacheMode cacheMode(JsonNode cache) {
        return cache.path("no-flush").asBoolean()
                ? CacheMode.UNSAFE
                : Stream.of(CacheMode.values())
                        .filter(mode -> mode.direct() == cache.path("direct").asBoolean()
                                && mode.writeThrough()
                                        != cache.path("writeback").asBoolean())
                        .findFirst()
                        .orElseThrow();
    }

    static JsonNode execute(Side side, String command) {
        try {
            return side.execute(command, Json.object());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException("interrupted while running " + command, e);
        }
    }

    static QmpException unsupported(String command) {
        return new QmpException("this implementation of Side does not support " + command);
    }
}
