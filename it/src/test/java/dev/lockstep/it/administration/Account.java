package dev.lockstep.it.administration;

/// The user and the release with which a [Site] runs Lockstep.
enum Account {
    /// An unprivileged user, who owns the files.
    SERVICE,
    /// The service's user with the previous release.
    PREVIOUS_RELEASE,
    /// Root, with its own home and state directory.
    ROOT
}
