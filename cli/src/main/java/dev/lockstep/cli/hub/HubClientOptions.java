package dev.lockstep.cli.hub;

import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.nbd.Address;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The monitor that a `hub` control command connects to. The default is the first socket that
/// exists: that of this user's hub, of a hub started by root, or of the packaged service.
public final class HubClientOptions extends MonitorClientOptions {
    private static final Path SERVICE_SOCKET = Path.of("/run/lockstep", HubMonitorOption.SOCKET);

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        return defaultMonitor();
    }

    /// Returns the monitor of a hub that has no `--monitor`.
    public static Address defaultMonitor() {
        List<Path> own = HubMonitorOption.defaultSockets(System.getenv());
        return new Address.Unix(Stream.concat(own.stream(), Stream.of(SERVICE_SOCKET))
                .filter(Files::exists)
                .findFirst()
                .orElse(own.getFirst()));
    }
}
