package dev.lockstep.colo;

import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;

/// The version of Lockstep.
///
/// @deprecated use `QmpServer.class.getPackage().getImplementationVersion()`, which returns the Maven version
@Deprecated
public final class Release {
    /// The release and the commit, as `lockstep --version` prints them. The libraries on their own have only the
    /// release.
    public static final String VERSION = BuildVersion.VERSION;

    private Release() {}

    /// Returns the version as the QMP monitor reports it.
    public static QmpServer.Version qmpVersion() {
        return BuildVersion.qmpVersion();
    }
}
