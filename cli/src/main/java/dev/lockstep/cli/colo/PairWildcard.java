package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.IpFamilies;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Chooses the wildcard address of a pair's node. `0.0.0.0` accepts only IPv4, but up to 0.2.0-beta6 it also accepted
/// IPv6, and `colo init` wrote it for every host name. The methods look up names, and may block.
final class PairWildcard {
    private static final Logger LOG = LoggerFactory.getLogger(PairWildcard.class);

    /// The first line of a file that `colo init` has written for a pair.
    private static final Pattern HEADER = Pattern.compile("# Options of `[a-z ]+` on (\\S+)\\. Its peer is ");

    private PairWildcard() {}

    /// Returns the host that `colo init` writes for a name. Earlier releases can bind both results.
    static String forHosts(String self, String peer) {
        return isIpv6Only(self) || isIpv6Only(peer) ? "[::]" : Reachable.ANY_IPV4;
    }

    /// Returns the address to bind for a node's option, and logs a warning if the pair needs IPv6 and the option
    /// excludes it. IPv6 is added only where `colo init` has chosen `0.0.0.0`, and not the operator.
    ///
    /// @param key the option's name without dashes
    /// @param config the node's configuration file, if any
    static Address toBind(String key, Address given, Address peer, @Nullable Path config) {
        if (!(given instanceof Address.Tcp(String host, int port)
                && host.equals(Reachable.ANY_IPV4)
                && peer instanceof Address.Tcp other)) {
            return given;
        }
        String self = config == null ? null : initializedHost(config, ServiceFiles.line(key, given));
        String needsIpv6 = isIpv6Only(other.host()) ? other.host() : self != null && isIpv6Only(self) ? self : null;
        if (needsIpv6 == null) {
            return given;
        }
        Address all = new Address.Tcp(Reachable.ANY_IPV6, port);
        if (self == null) {
            LOG.warn(
                    "--{} {} accepts only IPv4, but {} has only IPv6 addresses; if the peer cannot connect, use {}",
                    key,
                    given,
                    needsIpv6,
                    all);
            return given;
        }
        LOG.warn(
                "listening on {} instead of {}, because {} has only IPv6 addresses; set '{} = {}' in {}",
                all,
                given,
                needsIpv6,
                key,
                all,
                config);
        return all;
    }

    /// Returns the host for which `colo init` has written a file, or null if it has not, or if the file lacks `line`.
    private static @Nullable String initializedHost(Path config, String line) {
        try {
            // A pipe has been read already, and must not be opened again.
            String text = Files.isRegularFile(config) ? Files.readString(config, StandardCharsets.ISO_8859_1) : "";
            Matcher header = HEADER.matcher(text);
            return header.find() && text.lines().anyMatch(line::equals) ? header.group(1) : null;
        } catch (IOException _) {
            return null;
        }
    }

    private static boolean isIpv6Only(String host) {
        try {
            return IpFamilies.BOTH.resolve(host).stream().allMatch(IpFamilies.IPV6::includes);
        } catch (IOException _) {
            return false;
        }
    }
}
