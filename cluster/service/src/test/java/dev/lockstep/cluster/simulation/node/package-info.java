/// Runs the real state machine of each replica on virtual time, with disks in memory.
///
/// The data path is coarse: a primary carries out one request at a time, on one member after the other. `NodeFabric`
/// is the entry point.
@NullMarked
package dev.lockstep.cluster.simulation.node;

import org.jspecify.annotations.NullMarked;
