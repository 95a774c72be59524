/// The mount server: the root process that gives a host's kernel its block devices, and mounts their file systems.
/// It runs apart from the host's service, so that the mounts outlast that process.
@NullMarked
package dev.lockstep.cluster.mount;

import org.jspecify.annotations.NullMarked;
