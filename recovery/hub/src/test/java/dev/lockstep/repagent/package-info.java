/// Tests of the protocol between agents and hubs.
@NullMarked
package dev.lockstep.repagent;

import org.jspecify.annotations.NullMarked;
