/// Tests of the agent.
@NullMarked
package dev.lockstep.repagent.agent;

import org.jspecify.annotations.NullMarked;
