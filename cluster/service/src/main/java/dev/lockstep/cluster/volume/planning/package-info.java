/// The loops that time and store the decisions of `cluster.plan`. They act on one host at a time.
@NullMarked
package dev.lockstep.cluster.volume.planning;

import org.jspecify.annotations.NullMarked;
