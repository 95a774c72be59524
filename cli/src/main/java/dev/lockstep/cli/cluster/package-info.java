/// `lockstep cluster` and `lockstep volume`: the set-up of a host, its service, and the clients of that service's
/// monitor.
@NullMarked
package dev.lockstep.cli.cluster;

import org.jspecify.annotations.NullMarked;
