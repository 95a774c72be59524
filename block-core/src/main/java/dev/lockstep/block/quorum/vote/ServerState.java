package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// The state file of the quorum's server: the one that the option `state` names, or else one of its [HostStates].
/// It is a mirror's third record, and the only one of children that have no place for a state.
///
/// One thread at a time changes it, while no write is in flight.
public final class ServerState {
    /// The place of an export whose socket is given relative to the working directory.
    private static final Pattern RELATIVE_SOCKET = Pattern.compile("[?&]socket=(?!/|%2[Ff])");

    public final HostStates host;

    /// Whether the option `state` names the file, which then takes the place of those of the local children.
    public final boolean isNamed;

    /// Null while the server has no file.
    public volatile @Nullable StateCopy copy;

    /// Identifies the file's copy of the checksums, as a child's ID does.
    public volatile long id = UUID.randomUUID().getLeastSignificantBits();

    public final ChecksumCopy checksums = new ChecksumCopy(null, () -> copy);

    private final UnaryOperator<ImageSite> sites;

    /// The file in the state directory; null if it is named, or there is none.
    private volatile @Nullable LocalSite file;

    /// @param named the site of the file that the option `state` names, or null
    /// @param sites lets a test put a faulty drive below the file
    public ServerState(HostStates host, @Nullable ImageSite named, UnaryOperator<ImageSite> sites) {
        this.host = host;
        this.sites = sites;
        isNamed = named != null;
        copy = named == null ? null : new StateCopy(sites.apply(named), "");
    }

    /// Returns the name under which a child's place is found in the state directory.
    public static String keyOf(String place) {
        return RELATIVE_SOCKET.matcher(place).find() ? Path.of("").toAbsolutePath() + " " + place : place;
    }

    /// Returns a file of the state directory, unopened.
    public StateCopy copyAt(LocalSite site) {
        return new StateCopy(sites.apply(site), "");
    }

    /// Continues with a file that describes this quorum.
    public void adopt(LocalSite site, StateCopy found) {
        file = site;
        copy = found;
    }

    /// Begins a new file in the state directory, in the place of any other.
    ///
    /// @return false if no child has a name by which a later start could find it
    boolean create(List<Voter> children, Duration timeout) throws BlockException {
        List<String> keys = keysOf(children);
        copy = null;
        if (keys.isEmpty() || host.directories().isEmpty()) {
            return false;
        }
        Path path = host.newFile(keys.getFirst());
        LocalSite site = LocalSite.named(path, path);
        StateCopy created = copyAt(site);
        created.probe(timeout, () -> HostStates.prepare(path));
        id = UUID.randomUUID().getLeastSignificantBits();
        adopt(site, created);
        return true;
    }

    /// Lets the next start find the file by the name of each child. The links of former children remain until another
    /// quorum takes them, so this server continues under a member's name.
    void link(List<Voter> children, Duration timeout) {
        LocalSite site = file;
        StateCopy open = copy;
        try {
            if (site != null && open != null && open.isOnline()) {
                open.probe(timeout, () -> site.useLink(host.link(site.stateFile(), keysOf(children))));
            }
        } catch (BlockException e) {
            ChildIo.LOG.warn("cannot link the quorum's state file {}: {}", site, e.getMessage());
        }
    }

    private static List<String> keysOf(List<Voter> children) {
        return children.stream()
                .filter(it -> it.source.hasLastingName())
                .map(it -> Voter.placeOf(it.source))
                .map(ServerState::keyOf)
                .distinct()
                .toList();
    }
}
