/// Compares the replicas of the volumes whose primary is on this host, on a schedule or for `volume verify`.
@NullMarked
package dev.lockstep.cluster.volume.scrub;

import org.jspecify.annotations.NullMarked;
