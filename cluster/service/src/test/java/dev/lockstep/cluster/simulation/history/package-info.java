/// Random histories of a simulated site: an operator who uses every command, the faults, and the checks.
@NullMarked
package dev.lockstep.cluster.simulation.history;

import org.jspecify.annotations.NullMarked;
