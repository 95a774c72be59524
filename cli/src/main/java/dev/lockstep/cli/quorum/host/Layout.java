package dev.lockstep.cli.quorum.host;

import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.WriteLoss;
import java.io.IOException;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

/// What the hosts of a named quorum agree on. The quorum's own state cannot hold it, because that names the children
/// as one server sees them. A host stores the layout as JSON, and adopts any newer one that another host has.
///
/// The components are the stored format and the protocol. Only the server changes a layout within a term.
///
/// @param version of the format
/// @param term counts the takeovers; 0 until the quorum has first been opened
/// @param server the only host that may open the quorum in this term
/// @param revision counts the changes
/// @param keyId the ID of the key that every host needs; empty if the disk is not encrypted
public record Layout(
        int version, long term, String server, long revision, Members members, Service service, String keyId) {
    private static final int VERSION = 1;
    private static final JsonMapper JSON = new JsonMapper();

    /// Of two takeovers that begin the same term, the name decides.
    private static final Comparator<Layout> AGE =
            Comparator.comparingLong(Layout::term).thenComparing(Layout::server).thenComparingLong(Layout::revision);

    /// The children.
    ///
    /// @param format the format above the quorum
    /// @param joining the children that are about to be added, which their hosts already export
    /// @param lagging the children that were offline or outdated when the server last checked
    public record Members(
            String format, int threshold, List<Child> children, List<Child> joining, List<Child> lagging) {
        /// Returns the children and the joining ones.
        public List<Child> all() {
            return Stream.concat(children.stream(), joining.stream()).toList();
        }
    }

    /// What the clients of all hosts rely on.
    ///
    /// @param inUse false after a clean close, at which all acknowledged writes were durable
    /// @param history has a generation for each open, which shows the writes that may have been lost before it
    /// @param owner the clients that may write
    public record Service(boolean inUse, Identity history, Optional<Ownership> owner) {
        /// Returns the state after an open. The owner then outranks any that a deposed server has granted unseen.
        ///
        /// @param loss what the operator has accepted to lose
        Service opened(long term, WriteLoss loss) {
            WriteLoss possible = loss.max(inUse ? WriteLoss.UNFLUSHED : WriteLoss.NONE);
            return new Service(
                    true,
                    history.branch(possible.mark(Actor.nonce())),
                    owner.flatMap(it -> Ownership.grant(owner, it.group(), 0, term)));
        }

        Service closed() {
            return new Service(false, history, owner);
        }

        Service ownedBy(Ownership next) {
            return new Service(inUse, history, Optional.of(next));
        }
    }

    /// Returns the layout of a new quorum.
    public static Layout first(String server, String format, int threshold, List<Child> children, String keyId) {
        return new Layout(
                VERSION,
                0,
                server,
                0,
                new Members(format, threshold, children, List.of(), List.of()),
                new Service(false, Identity.first(Actor.nonce()), Optional.empty()),
                keyId);
    }

    /// Reads the result of [#text].
    public static Layout parse(String text) throws IOException {
        try {
            Layout layout = JSON.readValue(text, Layout.class);
            if (layout.version != VERSION) {
                throw new IOException("its layout has the version %d; upgrade Lockstep".formatted(layout.version));
            }
            return layout;
        } catch (JacksonException e) {
            throw new IOException("its layout is damaged: " + e.getOriginalMessage(), e);
        }
    }

    public String text() {
        return JSON.writeValueAsString(this);
    }

    /// Returns the server, and the hosts of the children and of the joining ones.
    public List<String> hosts() {
        return Stream.concat(members.all().stream().map(Child::host), Stream.of(server))
                .filter(it -> !it.isEmpty())
                .distinct()
                .toList();
    }

    boolean isNewerThan(Layout other) {
        return AGE.compare(this, other) > 0;
    }

    boolean hasTermOf(Layout other) {
        return term == other.term && server.equals(other.server);
    }

    /// Begins the next term.
    Layout servedBy(String host) {
        return new Layout(version, term + 1, host, revision + 1, members, service, keyId);
    }

    Layout with(Members next) {
        return next.equals(members) ? this : new Layout(version, term, server, revision + 1, next, service, keyId);
    }

    Layout with(Service next) {
        return new Layout(version, term, server, revision + 1, members, next, keyId);
    }
}
