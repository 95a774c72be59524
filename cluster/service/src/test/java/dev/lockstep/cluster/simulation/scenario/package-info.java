/// Fixed scenarios for the volumes of a simulated cluster.
@NullMarked
package dev.lockstep.cluster.simulation.scenario;

import org.jspecify.annotations.NullMarked;
