package dev.lockstep.colo;

import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;

/// The version of Lockstep.
///
/// @deprecated use `QmpServer.class.getPackage().getImplementationVersion()`
@Deprecated
public final class Release {
    /// The version string; `0.0.0-unpackaged` for classes that are not in a jar.
    public static final String VERSION = BuildVersion.VERSION;

    private Release() {}

    /// Returns the version as the QMP monitor reports it.
    public static QmpServer.Version qmpVersion() {
        return BuildVersion.qmpVersion();
    }
}
