package dev.lockstep.colo.node;

import static dev.lockstep.colo.node.NodeOptions.check;

import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberSettings;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.server.MutualTls;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// Checks that the options of a node are valid together, also for a member of a volume with a membership record.
/// Invalid options cause an [IllegalArgumentException].
final class NodeOptionRules {
    /// Two heartbeat intervals and a margin.
    private static final Duration HEARTBEAT_TIMEOUT_MIN = Duration.ofMillis(500);

    /// 1 to 31 characters, as QEMU's node names: `NAME/SESSION` must fit an export's name too.
    private static final Pattern NAME = Pattern.compile("[A-Za-z][A-Za-z0-9._-]{0,30}");

    private static final Pattern VOLUME_NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,62}");

    /// One cluster each for the active and the hidden disk.
    private static final long BUFFER_BYTES_MIN = 128L << 10;

    private NodeOptionRules() {}

    /// Checks the name of a pair.
    static void checkName(String name) {
        if (!NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "--name '%s' must be 1 to 31 letters, digits, '.', '_' and '-', starting with a letter"
                            .formatted(name));
        }
    }

    /// Checks the name of a volume on a host that serves many.
    static void checkVolumeName(String name) {
        if (!VOLUME_NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the volume name '%s' must be 1 to 63 letters, digits, '.', '_' and '-', starting with a letter or a digit"
                            .formatted(name));
        }
    }

    /// Rejects a peer address that is the node's own.
    private static void checkNotOwn(String option, Address peer, String ownOption, Address own) {
        if (peer.absolute().equals(own.absolute()) && !own.takesFreePort()) {
            throw new IllegalArgumentException("%s is %s, which is this node's own %s; give the other node's address"
                    .formatted(option, peer, ownOption));
        }
    }

    /// Rejects two listeners on one address.
    private static void checkDistinct(String option, Address one, String other, Address two) {
        if (one.equals(two) && !one.takesFreePort()) {
            throw new IllegalArgumentException(
                    "%s and %s are both %s; two listeners need different addresses".formatted(option, other, one));
        }
    }

    static <T> T required(@Nullable T value, String option) {
        if (value == null) {
            throw new IllegalArgumentException(option + " is required");
        }
        return value;
    }

    static void checkAddresses(NodeOptions options, boolean protectedOrAllowed) {
        MutualTls.checkPrivate("--export", options.export, protectedOrAllowed);
        MutualTls.checkPrivate("--monitor", options.monitor, protectedOrAllowed);
        checkDistinct("--export", options.export, "--monitor", options.monitor);
        if (options.listen != null) {
            MutualTls.checkPrivate("--listen", options.listen, protectedOrAllowed);
            checkDistinct("--listen", options.listen, "--export", options.export);
            checkDistinct("--listen", options.listen, "--monitor", options.monitor);
        }
        if (options.peer != null) {
            check(
                    options.peer.target().export().equals(options.name),
                    "--secondary names the export '%s', but --name is '%s'; they must be equal"
                            .formatted(options.peer.target().export(), options.name));
            checkNotOwn("the peer's monitor", options.peer.monitor(), "--monitor", options.monitor);
            if (options.listen != null) {
                checkNotOwn("--peer", options.peer.target().address(), "--listen", options.listen);
            }
        }
    }

    static void checkCombinations(NodeOptions options, NodeOptions.Builder given) {
        Mode mode = options.settings.mode().mode();
        check(
                options.key == null || (options.settings.negotiates() && mode != Mode.COLO),
                "--key-file needs `lockstep colo node` in sync or checkpoint mode; elsewhere, replicate a LUKS image with -f raw, and let the client decrypt it");
        check(options.ioTimeout.isPositive(), "--io-timeout must be greater than zero");
        check(options.resyncRate >= 0, "--resync-rate must not be negative");
        check(
                given.heartbeatTimeout.compareTo(HEARTBEAT_TIMEOUT_MIN) >= 0,
                "--heartbeat-timeout must be at least 0.5 seconds");
        check(options.hookTimeout.isPositive(), "--hook-timeout must be greater than zero");
        check(options.clientTimeoutNanos > 0, "--client-timeout must be greater than zero");
        check(
                mode != Mode.SYNC || (given.checkpointEvery.isEmpty() && given.onFullBuffers.isEmpty()),
                "--mode sync takes no checkpoints; remove --checkpoint-every and --on-full-buffers, or pass --mode checkpoint");
        check(
                mode != Mode.COLO || options.settings.checkpoints().equals(Checkpoints.WHEN_ASKED),
                "in --mode colo only the VM manager takes checkpoints; remove --checkpoint-every and --on-full-buffers checkpoint");
        check(
                mode == Mode.SYNC || options.listen == null || given.buffers != null,
                "%s mode needs --buffers DIR or --buffers ram".formatted(mode.label()));
        check(given.buffers != null || given.bufferLimit.isEmpty(), "--buffer-limit needs --buffers");
        check(given.buffers == null || options.listen != null, "a node that is always the primary has no --buffers");
        if (given.buffers != null) {
            long limit = options.buffers.limitBytes();
            check(
                    limit >= BUFFER_BYTES_MIN,
                    "--buffer-limit %d is less than the minimum of %d bytes".formatted(limit, BUFFER_BYTES_MIN));
        }
        check(
                options.listen == null || options.sync == SyncMode.UNSPECIFIED,
                "--sync is only for a node that starts as the primary");
        check(
                options.listen != null || options.keepDiverged == null,
                "--keep-diverged is only for a node that can be the secondary");
        check(
                !options.primaryFollowsWriter || (options.settings.negotiates() && mode != Mode.COLO),
                "--primary-follows-writer needs `colo node` in sync or checkpoint mode");
    }

    /// Returns the members that a node starts with. A pair's peer is named after its address, in case the pair gains
    /// a member.
    static MemberSettings memberSettings(NodeOptions options, MemberSettings given, int minReplicas) {
        List<Member> members = options.peer != null && options.role.isEmpty()
                ? asMember(options.peer, options.listen).stream().toList()
                : given.members();
        return new MemberSettings(given.self(), members, minReplicas);
    }

    /// Returns the peer of a pair as a member that is named after its address; empty if that cannot be stored.
    ///
    /// @param own where this node listens
    private static Optional<Member> asMember(Peer peer, @Nullable Address own) {
        Address listen = peer.target().address();
        // Two nodes on one host may know each other by the same host, but not by the same port.
        String name = switch (listen) {
            case Address.Unix _ ->
                "node-" + Integer.toHexString(listen.toString().hashCode());
            case Address.Tcp(String host, int port) ->
                own instanceof Address.Tcp tcp && tcp.port() == port ? host : listen.toString();
        };
        try {
            return Optional.of(
                    new Member(name, listen.toString(), peer.monitor().toString()));
        } catch (IllegalArgumentException _) {
            return Optional.empty();
        }
    }

    /// Checks the options that concern members.
    ///
    /// @throws IllegalArgumentException if they contradict each other or the other options
    static void checkMembership(NodeOptions options) {
        MemberSettings members = options.settings.members();
        check(
                members.minReplicas() == 0 || options.settings.onPeerLoss() != OnPeerLoss.STOP,
                "--on-peer-loss stop requires every member, so it excludes --min-replicas");
        if (members.self().isEmpty()) {
            check(members.minReplicas() == 0, "--min-replicas needs --member; a pair has --on-peer-loss");
            return;
        }
        String self = members.self().get();
        obstacle(options).ifPresent(reason -> check(false, reason));
        check(
                members.members().stream().anyMatch(it -> it.name().equals(self)),
                "--node %s is not one of the members".formatted(self));
        check(
                members.minReplicas() <= members.members().size(),
                "--min-replicas is greater than the number of members");
        Membership _ = new Membership(1, self, members.members(), Set.of(self), Set.of(), 0, Set.of());
        members.members().forEach(NodeOptionRules::checkAddresses);
    }

    /// @throws IllegalArgumentException if an address of the member is malformed
    static void checkAddresses(Member member) {
        checkDistinct(
                "the address of " + member.name(),
                Address.parse(member.listen()),
                "its monitor",
                Address.parse(member.monitor()));
    }

    /// Checks the options against what the state file says about members.
    static void checkMembership(NodeOptions options, Enrolment stored) throws IOException {
        Optional<String> self = options.settings.members().self();
        if (self.filter(name -> !name.equals(stored.name())).isPresent()) {
            throw new IOException(
                    "state file %s belongs to the member %s, and this node is configured as %s; correct --node, or give it the right disk"
                            .formatted(options.state, stored.name(), self.get()));
        }
        Optional<String> obstacle = stored.membership().flatMap(_ -> obstacle(options));
        if (obstacle.isPresent()) {
            throw new IOException(
                    "state file %s belongs to a volume with members: %s".formatted(options.state, obstacle.get()));
        }
    }

    private static Optional<String> obstacle(NodeOptions options) {
        if (options.arbiter == null) {
            return Optional.of(
                    "more than two members need an arbiter, which holds their membership record; pass --arbiter etcd://HOST:PORT");
        }
        if (options.role.isPresent()) {
            return Optional.of("members choose their roles themselves; run `lockstep colo node`");
        }
        return Optional.of("members need --mode sync; the other modes have two nodes")
                .filter(_ -> options.settings.mode().mode() != Mode.SYNC);
    }
}
