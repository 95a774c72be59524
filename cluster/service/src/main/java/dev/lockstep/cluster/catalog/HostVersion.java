package dev.lockstep.cluster.catalog;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.qmp.BuildVersion;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The release that a host runs. The host publishes it in its [Presence], and in the catalog for the time in which it
/// is offline.
///
/// @param release the version of Lockstep; null for a release that does not publish it
/// @param format the newest catalog format that the host supports
public record HostVersion(@Nullable String release, int format) {
    /// The format of a catalog that has had an encrypted volume. A host of format 4 would serve its cipher text.
    private static final int ENCRYPTION_FORMAT = 5;

    public static final HostVersion CURRENT = new HostVersion(BuildVersion.VERSION, ENCRYPTION_FORMAT);

    /// The format that a host must support to run beside this release.
    public static final int OLDEST_FORMAT = 4;

    /// The version of a host that publishes none.
    static final HostVersion FIRST = new HostVersion(null, 1);

    private static final String KEYS = "versions/";

    /// Returns the version of a host: the one that it runs, or else the one that it ran last.
    public static HostVersion of(ClusterView view, String host) {
        Presence presence = view.online().get(host);
        return presence == null ? recorded(view.catalog(), host) : presence.version();
    }

    private static HostVersion recorded(Catalog catalog, String host) {
        return catalog.record(KEYS + host, HostVersion.class).orElse(FIRST);
    }

    /// Returns a note on the first other host that is online and too old; empty if there is none.
    public static Optional<Note> findOutdated(Map<String, Presence> online, String self) {
        return online.entrySet().stream()
                .filter(it -> !it.getKey().equals(self) && it.getValue().version().format < OLDEST_FORMAT)
                .map(Map.Entry::getKey)
                .findFirst()
                .map(host -> Advice.to(Action.UPGRADE_HOST)
                        .onHost(host)
                        .note(("%s runs a release that is too old to work with Lockstep %s. Upgrade all hosts to"
                                        + " 0.2.0-beta8 first, or stop the service on each host that is not upgraded")
                                .formatted(host, CURRENT.release)));
    }

    /// Raises the catalog's format in the edit that creates an encrypted volume.
    ///
    /// @throws IOException if that would exclude a host
    public static CatalogEdit allowEncryption(CatalogEdit edit, ClusterView view) throws IOException {
        if (view.catalog().format() >= ENCRYPTION_FORMAT) {
            return edit;
        }
        List<String> outdated = view.catalog().presentNames(it -> of(view, it).format < ENCRYPTION_FORMAT);
        if (!outdated.isEmpty()) {
            throw new IOException(
                    "the release on %s cannot serve encrypted volumes; upgrade Lockstep there, and restart its service"
                            .formatted(String.join(", ", outdated)));
        }
        return edit.put(Catalog.FORMAT, Integer.toString(ENCRYPTION_FORMAT));
    }

    /// Adds this host's version to an edit, and raises the catalog's format, which excludes the hosts that are too old.
    public static CatalogEdit register(CatalogEdit edit, Catalog catalog, String self) {
        if (!recorded(catalog, self).equals(CURRENT)) {
            edit.put(KEYS + self, CURRENT);
        }
        return catalog.format() < OLDEST_FORMAT ? edit.put(Catalog.FORMAT, Integer.toString(OLDEST_FORMAT)) : edit;
    }
}
