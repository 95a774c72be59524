package dev.lockstep.cli.backup;

import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import tools.jackson.databind.node.ObjectNode;

/// Serves the new images to the server's backup jobs over NBD.
///
/// Export names are random and are not listed, so only a client of the server's monitor learns them.
final class TargetServer implements Exports, AutoCloseable {
    /// The option of the `nbd` driver that carries the TLS key.
    static final String KEY_OPTION = "x-tls-key";

    private static final int KEY_BYTES = 32;

    private final Map<String, Export> exports = new ConcurrentHashMap<>();
    private final DataListener listener;
    private final byte[] key = new byte[KEY_BYTES];
    private final NbdServer server;
    private final Address address;

    TargetServer(DataListener listener) throws IOException {
        this.listener = listener;
        new SecureRandom().nextBytes(key);
        TlsCredentials credentials = TlsCredentials.pskKey(key, TlsCredentials.Endpoint.SERVER);
        server = NbdServer.start(
                this,
                ServerOptions.DEFAULT.withTls(
                        switch (listener.tls()) {
                            case OFF -> null;
                            case PREFERRED -> ServerTls.allowed(credentials);
                            case REQUIRED -> ServerTls.required(credentials);
                        }));
        try {
            address = server.listen(listener.address());
        } catch (IOException e) {
            server.closeNow();
            throw e;
        }
    }

    /// Exports the images of a source's parts at their offsets, and returns the `blockdev-add` options for them.
    ObjectNode export(Source source, List<Gate> images) throws IOException {
        List<Gate> row = new ArrayList<>();
        for (int index = 0; index < images.size(); index++) {
            Source.Part part = source.parts().get(index);
            long next =
                    index + 1 < images.size() ? source.parts().get(index + 1).offset() : source.sizeBytes();
            row.add(new Gate(RawDevice.window(images.get(index), 0, part.sizeBytes())));
            row.add(new Gate(new NullDevice(next - part.offset() - part.sizeBytes(), Duration.ZERO, true)));
        }
        String name = UUID.randomUUID().toString();
        exports.put(name, new Export(name, new Concatenation(row)));
        ObjectNode options = Json.object().put("driver", "nbd").put("export", name);
        if (listener.tls() != DataListener.Tls.OFF) {
            options.put(KEY_OPTION, HexFormat.of().formatHex(key));
        }
        ObjectNode place = options.putObject("server");
        switch (address) {
            case Address.Unix unix ->
                place.put("type", "unix")
                        .put("path", unix.path().toAbsolutePath().toString());
            case Address.Tcp tcp ->
                place.put("type", "inet")
                        .put("host", Objects.requireNonNullElse(listener.host(), tcp.host()))
                        .put("port", Integer.toString(tcp.port()));
        }
        return options;
    }

    @Override
    public Exports.Answer resolve(String name) {
        Export export = exports.get(name);
        return export == null ? Refused.absent(name) : new Found(export);
    }

    @Override
    public List<Export> list() {
        return List.of();
    }

    @Override
    public void close() {
        server.closeNow();
    }
}
