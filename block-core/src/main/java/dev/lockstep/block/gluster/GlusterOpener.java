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

/// The driver `gluster`: a file on a volume of GlusterFS, with the options of QEMU's.
///
///     volume            the volume
///     path              the file within it
///     server.0.type     inet (or tcp) or unix; may be left out
///     server.0.host     a server of the volume, which tells where the others are
///     server.0.port     24007 unless given
///     server.0.path     the socket of a unix server; socket is the same
///     server.1...       asked if the one before does not answer
///     logfile           where the client library writes its log; /dev/stderr unless given
///     debug             how much, from 0 (nothing) to 9; 4 (errors) unless given
///     filename          in place of server, volume and path: gluster://SERVER/VOLUME/PATH
///     create            on: the file is made if there is none. Ours alone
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

    /// An [Opener].
    public static Opener.Opening read(NodeOptions options) throws BlockException {
        GlusterPlace place = options.has("filename")
                ? GlusterPlace.parse(options.text("filename"))
                : new GlusterPlace(servers(options), options.text("volume"), options.text("path"));
        String logFile = options.textOrNull("logfile");
        GlusterVolume.Key volume = new GlusterVolume.Key(
                place.servers(),
                place.volume(),
                logFile == null || logFile.equals("/dev/stderr") ? STANDARD_ERROR : logFile,
                (int) options.number("debug", 0, LOG_LEVEL_MAX, LOG_LEVEL_DEFAULT));
        boolean readOnly = options.common().readOnly();
        CacheMode cache = options.common().cache();
        GlusterFile.Mode mode = new GlusterFile.Mode(readOnly, options.truth("create", false), cache.direct());
        return () -> LibraryDevice.open(
                () -> GlusterFile.open(place.text(), volume, place.path(), mode), readOnly, cache == CacheMode.UNSAFE);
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
