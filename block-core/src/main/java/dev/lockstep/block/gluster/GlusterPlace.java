package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The location of a file on a GlusterFS volume.
///
/// @param servers tried in order; the first that responds provides the addresses of the bricks
/// @param path relative to the volume, with or without a leading slash
record GlusterPlace(List<Server> servers, String volume, String path) {
    static final int PORT_DEFAULT = 24007;
    static final int PORT_MAX = 65535;

    private static final String SYNTAX =
            "write gluster://SERVER[:PORT]/VOLUME/PATH or gluster+unix:///VOLUME/PATH?socket=SOCKET";

    /// `HOST[:PORT]` or `[ADDRESS][:PORT]`. [URI#getHost] rejects names with an underscore.
    private static final Pattern AUTHORITY = Pattern.compile("(?:\\[(.+)]|([\\w.-]+))(?::(\\d{1,5})?)?");

    /// A management daemon.
    ///
    /// @param transport `tcp` or `unix`
    /// @param host a name or an address; the path of its socket for `unix`
    /// @param port 0 for `unix`
    record Server(String transport, String host, int port) {
        static Server unix(String socket) {
            return new Server("unix", socket, 0);
        }

        static Server tcp(String host, int port) {
            return new Server("tcp", host, port);
        }

        String text() {
            String literal = host.contains(":") ? "[" + host + "]" : host;
            return port == PORT_DEFAULT ? literal : literal + ":" + port;
        }
    }

    /// Parses `gluster[+TRANSPORT]://[SERVER[:PORT]]/VOLUME/PATH[?socket=SOCKET]`.
    ///
    /// @throws BlockException if the URI is invalid
    static GlusterPlace parse(String text) throws BlockException {
        URI uri;
        try {
            uri = new URI(text);
        } catch (URISyntaxException e) {
            throw invalid(text, e.getReason() + "; " + SYNTAX);
        }
        if (uri.getRawFragment() != null) {
            throw invalid(text, "write '#' in a file name as %23");
        }
        String scheme = String.valueOf(uri.getScheme()).toLowerCase(Locale.ROOT);
        String path = uri.getPath() == null ? "" : uri.getPath();
        if (path.contains("\ufffd")) {
            throw invalid(text, "its path is not valid UTF-8");
        }
        int slash = path.indexOf('/', 1);
        if (slash < 2 || slash == path.length() - 1) {
            throw invalid(text, "the volume or the file name is missing; " + SYNTAX);
        }
        Server server = switch (scheme) {
            case "gluster", "gluster+tcp" -> tcp(text, uri);
            case "gluster+unix" -> unix(text, uri);
            case "gluster+rdma" -> throw invalid(text, "GlusterFS no longer supports RDMA; use gluster+tcp");
            default -> throw invalid(text, SYNTAX);
        };
        return new GlusterPlace(List.of(server), path.substring(1, slash), path.substring(slash + 1));
    }

    private static Server tcp(String text, URI uri) throws BlockException {
        if (uri.getQuery() != null) {
            throw invalid(text, "'?%s' is valid only with gluster+unix://".formatted(uri.getQuery()));
        }
        String authority = uri.getRawAuthority() == null ? "localhost" : uri.getRawAuthority();
        Matcher parts = AUTHORITY.matcher(authority);
        boolean valid = parts.matches();
        int port = valid && parts.group(3) != null ? Integer.parseInt(parts.group(3)) : PORT_DEFAULT;
        if (!valid || port > PORT_MAX) {
            throw invalid(text, "'%s' is not a valid server; write HOST or HOST:PORT".formatted(authority));
        }
        return Server.tcp(parts.group(1) == null ? parts.group(2) : parts.group(1), port);
    }

    private static Server unix(String text, URI uri) throws BlockException {
        String query = uri.getQuery() == null ? "" : uri.getQuery();
        if (uri.getRawAuthority() != null || !query.startsWith("socket=") || query.contains("&")) {
            throw invalid(text, SYNTAX);
        }
        return Server.unix(query.substring("socket=".length()));
    }

    private static BlockException invalid(String text, String why) {
        return new BlockException(Kind.INVALID, "'%s': %s".formatted(text, why));
    }

    /// Returns a URI with the first server, for messages.
    String text() {
        Server first = servers.getFirst();
        String file = volume + (path.startsWith("/") ? "" : "/") + path;
        return first.transport().equals("unix")
                ? "gluster+unix:///%s?socket=%s".formatted(file, first.host())
                : "gluster://%s/%s".formatted(first.text(), file);
    }
}
