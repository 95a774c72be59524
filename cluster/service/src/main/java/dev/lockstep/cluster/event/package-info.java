/// The events of a cluster: how a host derives and stores its own, and how those of all hosts are combined.
@NullMarked
package dev.lockstep.cluster.event;

import org.jspecify.annotations.NullMarked;
