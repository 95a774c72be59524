/// Tests of the agent and the hub.
@NullMarked
package dev.lockstep.it.hub;

import org.jspecify.annotations.NullMarked;
