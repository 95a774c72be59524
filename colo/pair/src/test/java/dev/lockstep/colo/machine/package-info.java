/// Simulation tests of the replication state machine, and checks of its documented tables.
@NullMarked
package dev.lockstep.colo.machine;

import org.jspecify.annotations.NullMarked;
