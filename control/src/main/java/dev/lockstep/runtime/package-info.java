/// Time, waiting, tasks and randomness for the pair, the hub and the cluster.
///
/// No code of the cluster reads a clock, waits with a time-out, starts a thread or draws a random number itself. A
/// simulation replaces [HostRuntime], and so decides when everything happens. Locks, and waits without a time-out, may
/// be used anywhere.
@NullMarked
package dev.lockstep.runtime;

import org.jspecify.annotations.NullMarked;
