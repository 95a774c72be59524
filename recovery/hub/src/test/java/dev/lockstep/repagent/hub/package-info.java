/// Crash consistency tests of the hub.
@NullMarked
package dev.lockstep.repagent.hub;

import org.jspecify.annotations.NullMarked;
