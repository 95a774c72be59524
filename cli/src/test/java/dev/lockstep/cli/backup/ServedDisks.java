package dev.lockstep.cli.backup;

import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Path;
import java.time.InstantSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A storage daemon in this process that exports files, each under the name before its extension, or
/// under `NAME` if it is given as `NAME=FILE`.
final class ServedDisks implements AutoCloseable {
    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private final Daemon daemon = new Daemon(monitor);
    private final Path directory;
    final Address address;

    ServedDisks(Path directory, String... files) throws Exception {
        this.directory = directory;
        address = monitor.listen(new Address.Unix(directory.resolve("qmp")));
        execute("nbd-server-start", "{'addr': {'type': 'unix', 'data': {'path': '%s/nbd'}}}".formatted(directory));
        for (String file : files) {
            String[] name = file.replaceFirst("=.*\\.", ".").split("\\.", -1);
            execute(
                    "blockdev-add",
                    "{'driver': '%s', 'node-name': '%s-node', 'discard': 'unmap', 'file': {'driver': 'file', 'filename': '%s'}}"
                            .formatted(name[1], name[0], directory.resolve(file.replaceFirst(".*=", ""))));
            execute(
                    "block-export-add",
                    "{'type': 'nbd', 'id': '%1$s', 'name': '%1$s', 'node-name': '%1$s-node', 'writable': true}"
                            .formatted(name[0]));
        }
    }

    JsonNode execute(String command, String arguments) throws Exception {
        return monitor.execute(command, (ObjectNode) Json.parse(arguments));
    }

    NbdUri uri(String disk) {
        return new NbdUri(new Address.Unix(directory.resolve("nbd")), disk);
    }

    @Override
    public void close() throws IOException {
        monitor.close();
        daemon.close();
    }
}
