package dev.lockstep.cluster.catalog;

import dev.lockstep.qmp.BuildVersion;
import org.jspecify.annotations.Nullable;

/// The release that a host runs. The host publishes it in its [Presence], and in the catalog for the time in which it
/// is offline.
///
/// @param release the version of Lockstep; null for a release that does not publish it
/// @param format the newest catalog format that the host supports. It rises with each release that adds a [Feature]
public record HostVersion(@Nullable String release, int format) {
    public static final HostVersion CURRENT = new HostVersion(BuildVersion.VERSION, 4);

    /// The version of a host that publishes none.
    public static final HostVersion FIRST = new HostVersion(null, 1);

    private static final String KEYS = "versions/";

    /// Returns the version of a host: the one that it runs, or else the one that it ran last.
    public static HostVersion of(ClusterView view, String host) {
        Presence presence = view.online().get(host);
        if (presence == null) {
            return recorded(view.catalog(), host);
        }
        return presence.version() == null ? FIRST : presence.version();
    }

    private static HostVersion recorded(Catalog catalog, String host) {
        return catalog.record(KEYS + host, HostVersion.class).orElse(FIRST);
    }

    /// Returns the edit that records this host's version, and raises the catalog's format once all hosts support it.
    public static CatalogEdit register(ClusterView view, String self) {
        CatalogEdit edit = new CatalogEdit();
        if (!recorded(view.catalog(), self).equals(CURRENT)) {
            edit.put(KEYS + self, CURRENT);
        }
        int common = CURRENT.format;
        for (HostRecord other : view.catalog().presentHosts()) {
            if (!other.name().equals(self)) {
                HostVersion version = of(view, other.name());
                common = Math.min(common, version.format);
                // A host that was downgraded to the first format does not correct its own key.
                if (version.equals(FIRST)
                        && view.catalog().get(KEYS + other.name()).isPresent()) {
                    edit.delete(KEYS + other.name());
                }
            }
        }
        return common > view.catalog().format() ? edit.put(Catalog.FORMAT, Integer.toString(common)) : edit;
    }
}
