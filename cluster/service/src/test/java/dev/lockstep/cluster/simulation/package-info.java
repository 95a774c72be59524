/// Runs the real services of several hosts in one JVM, on virtual time. One seed repeats one history.
///
/// This package has the simulator and the network. Its subpackages replace etcd, the nodes and libvirt, and hold the
/// operator and the checks. `docs/design/simulation.md` describes the whole.
@NullMarked
package dev.lockstep.cluster.simulation;

import org.jspecify.annotations.NullMarked;
