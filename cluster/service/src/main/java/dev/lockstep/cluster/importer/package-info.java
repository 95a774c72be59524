/// Copies images and libvirt domains into volumes. It runs in the process of the command, which can read the
/// operator's files, and calls the service through [dev.lockstep.cluster.ClusterClient].
@NullMarked
package dev.lockstep.cluster.importer;

import org.jspecify.annotations.NullMarked;
