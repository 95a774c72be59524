package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.gluster.GlusterPlace.Server;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.open.OptionReader;
import java.util.ArrayList;
import java.util.List;

/// The driver `gluster`, which opens a file on a GlusterFS volume with QEMU's options.
///
/// | option | meaning |
/// |---|---|
/// | `volume`, `path` | the volume and the file in it |
/// | `server.N.type` | `inet` (or `tcp`) or `unix`; optional |
/// | `server.N.host`, `.port` | servers to try in order; the default port is 24007 |
/// | `server.N.path` or `.socket` | the socket of a unix server |
/// | `logfile` | the library's log file; standard error by default |
/// | `debug` | the log level, from 0 (none) to 9; the default is 4 (errors) |
/// | `filename` | `gluster://SERVER/VOLUME/PATH`, instead of `server`, `volume` and `path` |
/// | `create` | on: creates the file if it does not exist (not in QEMU) |
public final class GlusterOpener {
    private static final int LOG_LEVEL_MAX = 9;
    private static final int LOG_LEVEL_DEFAULT = 4;

    /// libgfapi's name for the inherited standard error. Opening `/dev/stderr` fails if that is a
    /// socket, as it is under systemd.
    private static final String STANDARD_ERROR = "-";

    private enum Type {
        INET,
        TCP,
        UNIX
    }

    private GlusterOpener() {}

    /// Reads the options, as an [Opener].
    public static Opener.Opening read(NodeOptions options) throws BlockException {
        return read(options, false);
    }

    /// Reads the options.
    ///
    /// @param unshared whether opening for writing fails if a client has the file open
    public static Opener.Opening read(NodeOptions options, boolean unshared) throws BlockException {
        GlusterPlace place = options.has("filename")
                ? GlusterPlace.parse(options.text("filename"))
                : new GlusterPlace(servers(options), options.text("volume"), options.text("path"));
        String logFile = options.textOrNull("logfile");
        CacheMode cache = options.common().cache();
        GlusterVolume.Key volume = new GlusterVolume.Key(
                place.servers(),
                place.volume(),
                logFile == null || logFile.equals("/dev/stderr") ? STANDARD_ERROR : logFile,
                (int) options.number("debug", 0, LOG_LEVEL_MAX, LOG_LEVEL_DEFAULT),
                cache == CacheMode.UNSAFE);
        boolean readOnly = options.common().readOnly();
        GlusterFile.Mode mode =
                new GlusterFile.Mode(readOnly, options.bool("create", false), cache.direct(), unshared && !readOnly);
        return Opener.Opening.at(
                place.text(),
                () -> LibraryDevice.open(
                        () -> GlusterFile.open(place.text(), volume, place.path(), mode),
                        readOnly,
                        cache == CacheMode.UNSAFE));
    }

    private static List<Server> servers(NodeOptions options) throws BlockException {
        List<Server> servers = new ArrayList<>();
        for (OptionReader server : options.groups("server")) {
            Type type = server.choice("type", Type.class, server.has("host") ? Type.INET : Type.UNIX);
            servers.add(
                    type == Type.UNIX
                            ? Server.unix(server.text(server.has("socket") ? "socket" : "path"))
                            : Server.tcp(server.text("host"), (int)
                                    server.number("port", 1, GlusterPlace.PORT_MAX, GlusterPlace.PORT_DEFAULT)));
        }
        if (servers.isEmpty()) {
            throw options.invalid("Parameter '%s' is missing".formatted(options.whole("server")));
        }
        return servers;
    }
}
