package dev.lockstep.cli.common;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A member of a volume as the user writes it: `[NAME=]HOST[:PORT][,MONITOR]`.
///
/// The name defaults to the host, and the monitor to the next port. `NAME=unix:PATH,unix:PATH` is accepted too.
public final class MemberArgument {
    /// The syntax, as help texts show it.
    public static final String LABEL = "[NAME=]HOST[:PORT]";

    /// The replication port of a member that names none.
    public static final int DEFAULT_PORT = 10820;

    private static final Pattern PARTS =
            Pattern.compile("(?:(?<name>[^=,]*?)\\s*=\\s*)?(?<listen>[^=,]+?)(?:\\s*,\\s*(?<monitor>[^=,]+))?");

    private static final Pattern IPV4 = Pattern.compile("[0-9.]+");
    private static final Pattern BARE_IPV6 = Pattern.compile("[\\p{XDigit}.]*:[\\p{XDigit}.]*:[\\p{XDigit}:.]*");

    private MemberArgument() {}

    /// Parses a member.
    ///
    /// @throws IllegalArgumentException if the text is not valid
    public static Member parse(String text, int defaultPort) {
        Matcher parts = PARTS.matcher(text.strip());
        if (!parts.matches()) {
            throw invalid(text, "write one member, as in alpha or alpha=10.0.0.11:10820");
        }
        Address listen = Address.parse(withPort(parts.group("listen"), defaultPort));
        String name = parts.group("name");
        String given = parts.group("monitor");

        Address monitor = given == null ? null : Address.parse(withPort(given, 0));
        if (monitor instanceof Address.Tcp tcp
                && (tcp.port() == 0 || (listen instanceof Address.Tcp own && own.port() == tcp.port()))) {
            throw invalid(text, "give each member separately; after a comma, only its monitor's HOST:PORT may follow");
        }
        if (listen instanceof Address.Tcp(String host, int port)) {
            name = name == null ? host : name;
            monitor = monitor == null ? new Address.Tcp(host, port + 1) : monitor;
        }
        if (name == null || monitor == null) {
            throw invalid(text, "write a member on Unix sockets as NAME=unix:PATH,unix:MONITOR");
        }

        if (Stream.of(listen, monitor).anyMatch(address -> address.takesFreePort() || isWildcard(address))) {
            throw invalid(text, "give the host and the port at which the other members reach it");
        }
        return new Member(name, listen.absolute().toString(), monitor.absolute().toString());
    }

    /// Parses the members of a volume, and checks that no name or address is repeated.
    ///
    /// @throws IllegalArgumentException if one is not valid
    public static List<Member> parseAll(List<String> texts) {
        List<Member> members =
                texts.stream().map(text -> parse(text, DEFAULT_PORT)).toList();
        Set<String> names = new HashSet<>();
        Set<String> addresses = new HashSet<>();
        for (Member member : members) {
            if (!names.add(member.name())) {
                throw new IllegalArgumentException(
                        "two members are named '%s'; remove one, or name them as in NAME=HOST:PORT"
                                .formatted(member.name()));
            }
            for (String address : List.of(member.listen(), member.monitor())) {
                if (!addresses.add(address)) {
                    throw new IllegalArgumentException(
                            "the address %s is used twice; each member needs its port, and the next one for its monitor"
                                    .formatted(address));
                }
            }
        }
        return members;
    }

    /// Returns the shortest text that [#parse] reads as the member.
    public static String format(Member member) {
        if (Address.parse(member.listen()) instanceof Address.Tcp(String host, int port)) {
            boolean isNext = Address.parse(member.monitor()) instanceof Address.Tcp(String other, int next)
                    && other.equals(host)
                    && next == port + 1;
            return (member.name().equals(host) ? "" : member.name() + "=")
                    + member.listen()
                    + (isNext ? "" : "," + member.monitor());
        }
        return "%s=%s,%s".formatted(member.name(), member.listen(), member.monitor());
    }

    /// Returns the member that a node is.
    ///
    /// @param node the value of `--node`; null for the member that has this host's name
    /// @throws IllegalArgumentException if there is no such member
    public static Member self(List<Member> members, @Nullable String node) {
        String name = node == null ? hostName() : node;
        return members.stream()
                .filter(member -> member.name().equals(name))
                .findFirst()
                .orElseThrow(() -> new IllegalArgumentException("%s '%s' is not a member; set --node to one of %s"
                        .formatted(
                                node == null ? "the host name" : "--node",
                                name,
                                members.stream().map(Member::name).collect(Collectors.joining(", ")))));
    }

    private static String hostName() {
        try {
            return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
        } catch (IOException e) {
            throw new IllegalArgumentException("cannot read the host name; pass --node", e);
        }
    }

    /// Returns where a member listens for one of its addresses. A host's own name often resolves to a loopback
    /// address there, so a name stands for all interfaces.
    public static Address local(String address) {
        Address parsed = Address.parse(address);
        return parsed instanceof Address.Tcp(String host, int port)
                        && !IPV4.matcher(host).matches()
                        && !host.contains(":")
                        && !host.equals("localhost")
                ? new Address.Tcp(Address.Tcp.ANY_HOST, port)
                : parsed;
    }

    /// Returns whether an address stands for all interfaces.
    public static boolean isWildcard(Address address) {
        return address instanceof Address.Tcp tcp
                && List.of("0.0.0.0", "::", Address.Tcp.ANY_HOST).contains(tcp.host());
    }

    private static String withPort(String address, int port) {
        if (BARE_IPV6.matcher(address).matches()) {
            return "[%s]:%d".formatted(address, port);
        }
        return address.contains(":") && !address.endsWith("]") ? address : address + ":" + port;
    }

    private static IllegalArgumentException invalid(String text, String remedy) {
        return new IllegalArgumentException("'%s' is not a valid member: %s".formatted(text, remedy));
    }
}
